//go:build unix

package procgroup

import (
	"os"
	"os/exec"
	"syscall"
)

// New makes command, which has not started, the leader of a new process group. It
// returns a function that signals the whole group. If terminal is not nil, the group
// runs in its foreground.
func New(command *exec.Cmd, terminal *os.File) (signal func(syscall.Signal) error) {
	command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	signalOnParentDeath(command.SysProcAttr)
	if terminal != nil {
		command.SysProcAttr.Foreground, command.SysProcAttr.Ctty = true, int(terminal.Fd())
	}
	return func(s syscall.Signal) error { return syscall.Kill(-command.Process.Pid, s) }
}
