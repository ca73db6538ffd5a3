//go:build unix && !linux

package procgroup

import "syscall"

// signalOnParentDeath does nothing, because only Linux is supported.
func signalOnParentDeath(*syscall.SysProcAttr) {}
