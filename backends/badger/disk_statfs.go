//go:build linux || darwin || freebsd

package badger

import "golang.org/x/sys/unix"

// freeBytes returns how much of a directory's file system a process without privileges may still use.
func freeBytes(dir string) (uint64, error) {
	var st unix.Statfs_t
	err := unix.Statfs(dir, &st)
	return uint64(st.Bavail) * uint64(st.Bsize), err
}
