//go:build unix && !linux

package supervisor

import "syscall"

// bindToParent does nothing, because only Linux supports a parent-death signal here.
func bindToParent(*syscall.SysProcAttr) {}
