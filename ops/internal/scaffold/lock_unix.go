//go:build unix

package scaffold

import (
	"os"
	"syscall"
)

// isLocked reports whether another process holds a POSIX lock on a file, as a storage node does while it runs.
func isLocked(path string) bool {
	file, err := os.Open(path)
	if err != nil {
		return false
	}
	defer file.Close()

	lock := syscall.Flock_t{Type: syscall.F_WRLCK}
	err = syscall.FcntlFlock(file.Fd(), syscall.F_GETLK, &lock)
	return err == nil && lock.Type != syscall.F_UNLCK
}
