package badger

import (
	"fmt"
	"sync/atomic"
)

// diskGuard watches the free space under a directory, so that writes stop before the disk is full. Badger writes
// through memory maps, and on a full disk such a write ends the process with a signal.
type diskGuard struct {
	dir     string
	probe   func(dir string) (uint64, error)
	minFree uint64

	free  atomic.Uint64
	spent atomic.Int64 // spent counts the bytes written since the free space was last measured.
}

// poll measures the free space. After an error, the previous measurement stays.
func (g *diskGuard) poll() error {
	free, err := g.probe(g.dir)
	if err != nil {
		return fmt.Errorf("measure free space of %s: %w", g.dir, err)
	}
	g.spent.Store(0)
	g.free.Store(free)
	return nil
}

// want fails if the last measurement found less than the given number of free bytes on the disk.
func (g *diskGuard) want(bytes uint64) error {
	if free := g.free.Load(); free < bytes {
		return fmt.Errorf("disk full: %d MiB are free, and %d MiB are needed", free>>20, bytes>>20)
	}
	return nil
}

// spend counts bytes that are about to be written, and measures the free space again whenever they add up to an
// eighth of the space that must stay free (minFree).
func (g *diskGuard) spend(bytes int) {
	if g.spent.Add(int64(bytes)) > int64(g.minFree/8) {
		_ = g.poll() // The periodic measurement of the free space reports errors.
	}
}
