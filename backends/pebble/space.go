package pebble

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/pairdb/coordinator/coord"
)

// diskSpace watches how much space is left. Writes are rejected while there is still room
// for flushes and compactions, which need it to free some.
type diskSpace struct {
	fs      vfs.FS
	dir     string
	minFree uint64

	free    atomic.Uint64
	used    atomic.Uint64
	written atomic.Int64 // bytes since the last measurement
}

// measure looks up the free space. If that fails, the last result stays.
func (d *diskSpace) measure() error {
	usage, err := d.fs.GetDiskUsage(d.dir)
	if errors.Is(err, vfs.ErrUnsupported) {
		usage, err = vfs.DiskUsage{AvailBytes: math.MaxUint64}, nil
	}
	if err != nil {
		return fmt.Errorf("measure free disk space: %w", err)
	}
	d.written.Store(0)
	d.free.Store(usage.AvailBytes)
	d.used.Store(usage.UsedBytes)
	return nil
}

// write counts bytes that are about to be written, and measures again if they are a
// notable part of the reserve.
func (d *diskSpace) write(bytes int64) {
	if d.written.Add(bytes) > int64(d.minFree/8) {
		_ = d.measure() // the periodic measurement reports errors
	}
}

// rejection returns the error of a write if the disk is full, else nil. A full disk is
// measured each time, so that writes are accepted as soon as there is room again.
func (d *diskSpace) rejection() error { return d.shortage(d.minFree) }

// admit is like rejection for a call. Deletions and drops are the way to free space, so they
// may use the reserve, and so may the prepares that precede conditional deletions.
func (d *diskSpace) admit(call *coord.Call) error {
	if needsSpace(call) {
		return d.rejection()
	}
	return d.shortage(min(d.minFree, ballastBytes/4))
}

func needsSpace(call *coord.Call) bool {
	return call.Kind == coord.CallApply && !call.Version.Tombstone
}

// shortage is like rejection, for an operation that needs less free space.
func (d *diskSpace) shortage(minFree uint64) error {
	if d.free.Load() < minFree {
		_ = d.measure() // the periodic measurement reports errors
	}
	if free := d.free.Load(); free < minFree {
		return fmt.Errorf("%w: %d MiB are free, %d MiB are kept free", coord.ErrDiskFull, free>>20, minFree>>20)
	}
	return nil
}

// plenty reports whether the node can take bytes and still accept writes.
func (d *diskSpace) plenty(bytes uint64) bool { return d.free.Load() >= d.minFree+bytes }

// usedFraction counts only what the node could use: file systems reserve some space.
func (d *diskSpace) usedFraction() float64 {
	free, used := float64(d.free.Load()), float64(d.used.Load())
	if used == 0 {
		return 0
	}
	return used / (used + free)
}

// ballastBytes is enough for a commit with the largest value, and for what the node stores
// about itself.
const ballastBytes = 16 << 20

// ballast is a file that only takes up space. When others have filled the disk, the node
// removes it and has room for the commit in progress, which it cannot take back.
type ballast struct {
	fs   vfs.FS
	path string

	mu   sync.Mutex
	held bool
}

func newBallast(fs vfs.FS, dir string) *ballast {
	b := &ballast{fs: fs, path: fs.PathJoin(dir, "BALLAST")}
	_, err := fs.Stat(b.path)
	b.held = err == nil
	return b
}

// release frees the space, and reports whether there was any to free.
func (b *ballast) release() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	released := b.held && b.fs.Remove(b.path) == nil
	b.held = false
	return released
}

// renew takes the space, unless it is taken already or the disk is full.
func (b *ballast) renew() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.held {
		return nil
	}
	f, err := b.fs.Create(b.path, vfs.WriteCategoryUnspecified)
	if err == nil {
		err = f.Preallocate(0, ballastBytes)
		if closed := f.Close(); err == nil {
			err = closed
		}
	}
	if isFull(err) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("reserve disk space: %w", err)
	}
	b.held = true
	return nil
}

const (
	reclaimEvery = 5 * time.Second
	reclaimLeast = 4 << 20
)

// reclaim frees the disk space of deleted data on an idle node. A deletion frees space
// when compactions have brought it to the data. On a busy node, other writes cause them. A
// node that rejects writes because its disk is full has to start them itself.
func (n *Node) reclaim() {
	ctx, cancel := context.WithCancel(context.Background())
	n.running.Go(func() {
		<-n.stop
		cancel()
	})
	ticker := time.NewTicker(reclaimEvery)
	defer ticker.Stop()
	for {
		select {
		case <-n.stop:
			return
		case <-ticker.C:
		}
		idle := n.commits.written.Swap(0) < reclaimLeast
		deleted := n.commits.deleted.Load()
		if !idle || deleted < reclaimLeast || deleted < int64(n.Stats().FileBytes/4) {
			continue
		}
		err := n.db.Compact(ctx, []byte{nsExpiry}, []byte{nsValue + 1}, true)
		if ctx.Err() != nil {
			return // the count stays, so that the next incarnation continues
		}
		if n.commits.deleted.Add(-deleted); err != nil {
			n.warn(fmt.Errorf("reclaim disk space: %w", explain(err)))
		}
	}
}
