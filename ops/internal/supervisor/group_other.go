//go:build !unix

package supervisor

import (
	"context"
	"os"
	"os/exec"
	"time"
)

// supervise runs a command to the end, and fails only if the command does not start. Ctrl-C needs no relay,
// because the console sends Ctrl-C to the command directly.
func supervise(command *exec.Cmd, lease Lease, _ time.Duration, _ chan os.Signal) (Result, error) {
	if err := command.Start(); err != nil {
		return Result{}, err
	}
	// The command may have ended already.
	defer context.AfterFunc(lease.Context(), func() { _ = command.Process.Kill() })()
	// The exit code reports any failure.
	_ = command.Wait()
	return Result{Code: command.ProcessState.ExitCode()}, nil
}
