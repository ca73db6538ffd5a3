package badger

import (
	"fmt"
	"sync/atomic"
	"time"
)

// diskGuard watches the free space under a directory, so that writes stop before the disk is full. Badger writes
// through memory maps, and on a full disk such a write ends the process with a signal.
type diskGuard struct {
	dir     string
	probe   func(dir string) (uint64, error)
	minFree uint64

	polled atomic.Pointer[time.Time]
	free   atomic.Uint64
	spent  atomic.Int64 // spent counts the bytes written since the free space was last measured.
}

// poll measures the free space. After an error, the previous measurement stays.
func (g *diskGuard) poll() error {
	free, err := g.probe(g.dir)
	if err != nil {
		return fmt.Errorf("measure free space of %s: %w", g.dir, err)
	}
	g.spent.Store(0)
	g.free.Store(free)
	g.polled.Store(new(time.Now()))
	return nil
}

// check fails if less than minFree is free. It measures again unless the last measurement is recent.
func (g *diskGuard) check() error {
	if last := g.polled.Load(); last != nil && time.Since(*last) < diskCheckEvery {
		return g.want(g.minFree)
	}
	return g.checkNow(g.minFree)
}

// checkNow measures the free space, and fails if it is less than the given number of bytes.
func (g *diskGuard) checkNow(bytes uint64) error {
	if err := g.poll(); err != nil {
		return err
	}
	return g.want(bytes)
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
