// Package memdisk is a file system in memory that reports its free space, so that a storage node
// rejects writes before it has used up the memory of its process.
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
		if file, err := d.Stat(d.PathJoin(dir, name)); err == nil { // else it was just removed
			used += uint64(file.Size())
		}
	}
	return vfs.DiskUsage{AvailBytes: d.capacity - min(used, d.capacity), TotalBytes: d.capacity, UsedBytes: used}, err
}
