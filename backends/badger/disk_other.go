//go:build !linux && !darwin && !freebsd

package badger

import "math"

// diskSpace reports unlimited free space on systems without statfs.
func diskSpace(string) (DiskSpace, error) { return DiskSpace{Free: math.MaxUint64}, nil }
