//go:build !unix

package procgroup

import (
	"os"
	"os/exec"
	"syscall"
)

// New returns a function that kills a command. Processes that it has started continue.
func New(command *exec.Cmd, _ *os.File) (signal func(syscall.Signal) error) {
	return func(syscall.Signal) error { return command.Process.Kill() }
}
