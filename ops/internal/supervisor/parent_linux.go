package supervisor

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// bindToParent makes a command get SIGTERM if this process dies. This process also adopts the command's orphaned
// descendants: a zombie keeps a process group alive, and a container's first process may never reap zombies.
func bindToParent(a *syscall.SysProcAttr) {
	a.Pdeathsig = syscall.SIGTERM
	_ = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) // Init reaps the orphans if a sandbox forbids the call.
}
