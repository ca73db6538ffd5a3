//go:build unix && !linux

package supervisor

import "syscall"

// bindToParent does nothing, because only Linux is supported.
func bindToParent(*syscall.SysProcAttr) {}
