//go:build !linux && !darwin && !freebsd

package badger

import "math"

// freeBytes reports unlimited space on systems without statfs.
func freeBytes(string) (uint64, error) { return math.MaxUint64, nil }
