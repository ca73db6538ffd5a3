package procgroup

import "syscall"

// signalOnParentDeath sends SIGTERM to the command if this process dies.
func signalOnParentDeath(a *syscall.SysProcAttr) { a.Pdeathsig = syscall.SIGTERM }
