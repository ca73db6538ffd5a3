// Package memdisk is a file system in memory with a limited capacity, so that a storage node rejects writes
// before the process runs out of memory.
//
// The command "go test ./ops/pairdbtest" tests this package.
package memdisk

import "github.com/cockroachdb/pebble/v2/vfs"

type disk struct {
	vfs.FS
	capacity uint64
}

// New returns an empty file system for the files of one directory. Capacity is in bytes.
func New(capacity uint64) vfs.FS { return disk{vfs.NewMem(), capacity} }

// GetDiskUsage implements vfs.FS.
func (d disk) GetDiskUsage(dir string) (vfs.DiskUsage, error) {
	names, err := d.List(dir)
	used := uint64(0)
	for _, name := range names {
		if file, err := d.Stat(d.PathJoin(dir, name)); err == nil { // A file that was just removed takes no space.
			used += uint64(file.Size())
		}
	}
	return vfs.DiskUsage{AvailBytes: d.capacity - min(used, d.capacity), TotalBytes: d.capacity, UsedBytes: used}, err
}
