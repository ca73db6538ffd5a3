//go:build !linux

package service

import "io"

// isJournal is false, because only Linux has systemd.
func isJournal(io.Writer) bool { return false }
