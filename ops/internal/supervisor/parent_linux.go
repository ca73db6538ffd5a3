package supervisor

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// bindToParent makes a command get SIGTERM if this process dies. It also makes this process
// the parent of the job's orphans: a zombie keeps its process group alive, and the first
// process of a container may never reap it.
func bindToParent(a *syscall.SysProcAttr) {
	a.Pdeathsig = syscall.SIGTERM
	_ = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) // if a sandbox forbids it, init must do
}
