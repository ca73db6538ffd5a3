package gc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/ring"
)

const (
	minCollectInterval = 5 * time.Second
	maxCollectInterval = time.Hour

	// bookmarkName names the checkpoint of an unfinished collection, which is a token in decimal digits.
	bookmarkName = "garbage-collection"
	// bookmarkInterval is how often a collection stores its position. A shorter collection writes nothing.
	bookmarkInterval = 10 * time.Second
)

// Collect runs one collection now, on any coordinator. It shortens no grace period and no TTL.
// Collect succeeds only if all replicas have taken part, and the locks that it has found are gone.
func (k *Collector) Collect(ctx context.Context) error {
	c := newCollection(k)
	c.awaitsLocks = true
	err := c.run(ctx, 0, func(ring.Token, float64) {})
	if err = cmp.Or(err, c.incomplete); err != nil {
		return fmt.Errorf("collect garbage: %w", err)
	}
	return nil
}

// collectAll collects garbage periodically until ctx ends.
func (k *Collector) collectAll(ctx context.Context) {
	const what = "collect tombstones"
	progress := bookmark{collector: k}
	collect := func(ctx context.Context) error { return k.collectFrom(ctx, &progress) }

	// An interrupted collection does not wait for a whole interval, but the nodes get time to connect.
	progress.load(ctx)
	if progress.stored && backoff.Sleep(ctx, minCollectInterval) {
		k.cluster.Report(ctx, what, collect(ctx))
	}
	k.cluster.Repeat(ctx, min(max(k.options.TombstoneGrace/24, minCollectInterval), maxCollectInterval), what, collect)
}

// collectFrom runs one periodic collection, which begins where the previous one was interrupted.
func (k *Collector) collectFrom(ctx context.Context, progress *bookmark) error {
	c := newCollection(k)
	progress.savedAt = time.Now()
	err := c.run(ctx, progress.next, func(next ring.Token, done float64) {
		k.collectProgress.Store(&done)
		progress.advance(ctx, next)
	})
	if errors.Is(err, errRingChanges) {
		return nil
	}
	if err != nil {
		return err
	}

	k.oldestDeath.Store(c.left.death)
	k.collectProgress.Store(new(1.0))
	progress.clear(ctx)
	return nil
}

// bookmark keeps the token at which the next collection begins, also for the next elected coordinator.
// Every collection goes around the whole ring, so any token is safe, and errors of the store are ignored.
type bookmark struct {
	collector *Collector
	next      ring.Token
	stored    bool // stored is set if the metadata store may have a checkpoint.
	savedAt   time.Time
}

func (b *bookmark) load(ctx context.Context) {
	if b.collector.cluster.StoreDown() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	defer cancel()
	saved, _ := b.collector.metadata.Checkpoint(ctx, bookmarkName)
	token, _ := strconv.ParseUint(string(saved), 10, 64)
	b.next = ring.Token(token)
	b.stored = saved != nil
}

func (b *bookmark) advance(ctx context.Context, next ring.Token) {
	b.next = next
	if time.Since(b.savedAt) >= bookmarkInterval {
		b.stored = true
		b.save(ctx, strconv.AppendUint(nil, uint64(next), 10))
		b.savedAt = time.Now()
	}
}

func (b *bookmark) clear(ctx context.Context) {
	b.next = 0
	if b.stored {
		b.stored = !b.save(ctx, nil)
	}
}

func (b *bookmark) save(ctx context.Context, data []byte) (saved bool) {
	if b.collector.cluster.StoreDown() {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	defer cancel()
	return b.collector.metadata.SaveCheckpoint(ctx, bookmarkName, data) == nil
}
