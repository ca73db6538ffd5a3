//go:build unix

package descriptors

import "golang.org/x/sys/unix"

// maxDescriptors returns how many files and connections this process may have open.
func maxDescriptors() int {
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		return unlimited
	}
	return int(min(uint64(limit.Cur), unlimited))
}
