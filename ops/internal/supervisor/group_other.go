//go:build !unix

package supervisor

import (
	"context"
	"os"
	"os/exec"
	"time"
)

// supervise runs a command until it has ended, and fails only if it does not start. The
// console itself sends Ctrl-C to the command.
func supervise(command *exec.Cmd, lease Lease, _ time.Duration, _ chan os.Signal) (Result, error) {
	if err := command.Start(); err != nil {
		return Result{}, err
	}
	defer context.AfterFunc(lease.Context(), func() { _ = command.Process.Kill() })() // fails if it has ended
	_ = command.Wait()                                                                // the exit code says it all
	return Result{Code: command.ProcessState.ExitCode()}, nil
}
