package badger

import (
	"fmt"
	"sync/atomic"
)

// DiskSpace is the space of a file system in bytes: what a process without privileges may
// still use, and the total.
type DiskSpace struct {
	Free, Total uint64
}

// diskGuard watches the free space under a directory. Badger writes through memory maps. On a
// full disk, such a write ends the process with a signal. Changes must therefore stop before.
type diskGuard struct {
	dir     string
	probe   func(dir string) (DiskSpace, error)
	minFree uint64

	free  atomic.Uint64
	spent atomic.Int64 // bytes written since the last look
}

// poll asks for the free space. If that fails, nothing changes.
func (g *diskGuard) poll() error {
	space, err := g.probe(g.dir)
	if err != nil {
		return fmt.Errorf("measure free space of %s: %w", g.dir, err)
	}
	g.spent.Store(0)
	g.free.Store(space.Free)
	return nil
}

// want fails if fewer bytes were free at the last look.
func (g *diskGuard) want(bytes uint64) error {
	if free := g.free.Load(); free < bytes {
		return fmt.Errorf("disk full: %d MiB are free, and %d MiB are needed", free>>20, bytes>>20)
	}
	return nil
}

// spend counts bytes that are about to be written, and looks again when they are a notable
// part of the reserve.
func (g *diskGuard) spend(bytes int) {
	if g.spent.Add(int64(bytes)) > int64(g.minFree/8) {
		_ = g.poll() // the periodic look reports errors
	}
}
