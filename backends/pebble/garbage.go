package pebble

import (
	"context"
	"errors"
	"time"

	"github.com/pairdb/coordinator/backends/pebble/internal/garbage"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/backends/pebble/internal/scanslots"
	"github.com/pairdb/coordinator/backends/pebble/internal/snapshot"
	"github.com/pairdb/coordinator/coord"
)

// maxLookupTime ends the page of a collection, whose records lie scattered on the disk. A coordinator does not wait
// long for a slow replica, and drops nothing without it.
const maxLookupTime = 250 * time.Millisecond

// findGarbage serves a coord.GarbageRequest.
func (n *Node) findGarbage(ctx context.Context, h coord.Header, req coord.GarbageRequest) (coord.ScanPage, error) {
	b := &garbagePage{req: &req, pins: n.pins.Pins}
	b.pageBuilder = pageBuilder{
		filter: keyFilter{keyspace: req.Keyspace, prefix: req.Prefix}, limit: req.Limit, refine: b.onlyGarbage,
	}
	return n.readPage(ctx, scanslots.Background, h, &b.pageBuilder, func() error {
		if req.Keyspace != "" {
			return b.walk(ctx, n.records) // The search for a single placeholder is faster without the index.
		}
		err := b.search(ctx, n.garbage, n.records)
		b.page.Visited = b.visits // The coordinator paces the collection by this number.
		return err
	})
}

// garbagePage builds the page of findGarbage.
type garbagePage struct {
	pageBuilder
	req  *coord.GarbageRequest
	pins *snapshot.Pins
}

// walk fills the page from all records of its range.
func (b *garbagePage) walk(ctx context.Context, s *records) error {
	return s.walkFiltered(ctx, s.db, b.filter, b.req.Span, b.req.After, b.visit)
}

// onlyGarbage is the pageBuilder.refine of the page.
func (b *garbagePage) onlyGarbage(item *coord.ScanItem, rec *record) (listed bool) {
	item.Dead, listed = b.deadFor(item, b.clock.heldSince(rec.stored))
	if !listed {
		// This tells garbage collection how old the garbage is that must still wait.
		b.page.OldestUnlisted = max(b.page.OldestUnlisted, item.Dead)
	}
	return listed
}

// deadFor returns how long an item has been deleted or expired, or 0, and whether findGarbage lists the item.
// Package garbage must index whatever can be listed.
func (b *garbagePage) deadFor(item *coord.ScanItem, storedAt time.Duration) (dead time.Duration, listed bool) {
	req := b.req
	age := b.age(storedAt)
	key := item.Position.Key
	head := &item.Head
	// A drop raises the low-water mark to the version's timestamp. One in the future would preempt new writes.
	// That does not concern a placeholder, whose drop raises nothing, or a lease, which first gets a tombstone.
	inPast := head.Timestamp <= b.wall.UnixNano()

	switch {
	case coord.IsStampedKey(key):
		// The record of a short-lived idempotency key may go only once the nodes refuse its retries. Forget does both.
		return 0, false
	case item.Lease != nil:
		return max(-item.Lease.Left, 0), item.Lease.Left <= 0 // A lease is garbage once it has run out.
	case head.Lock != nil:
		// Only the caller can find out whether a lock is abandoned, and then resolves it. A lock is never dead,
		// because its transaction may have committed.
		return 0, true
	case coord.IsRecordKey(key) && !head.Tombstone:
		// A dead coordinator may have left a transaction's record behind. The caller applies and deletes it, which
		// is safe at any age. So the record is not dead yet, and need not wait for a long grace period.
		return 0, age >= min(req.DeadFor, coord.RecordLifetime)
	case b.pins.MayDropEarly(&item.Position, head, storedAt):
		return age, true // This placeholder hides no value, not even in a backup, and so needs no grace period.
	case req.ReceiptTTL != 0 && coord.EndsByAge(key, head):
		return max(age-req.ReceiptTTL, 0), age >= req.ReceiptTTL && inPast // Retries need the receipt until then.
	case head.Tombstone:
		dead = age
	case head.Expires != 0:
		// The age is the limit, so that a wall clock which jumps ahead cannot make a new record old.
		dead = max(min(age, b.wall.Sub(time.Unix(0, head.Expires))), 0)
	}
	return dead, dead >= req.DeadFor && inPast
}

// search fills the page from the index. It reads all records of the page's range only if the index cannot help.
func (b *garbagePage) search(ctx context.Context, x *keyIndex, s *records) error {
	if !x.Complete() {
		return b.walk(ctx, s)
	}
	candidates, err := garbage.Search(s.db, b.req, b.wall)
	if errors.Is(err, garbage.ErrCrowded) {
		return b.walk(ctx, s)
	}
	if err != nil {
		return err
	}
	b.page.OldestUnlisted = candidates.OldestWaiting

	var key []byte
	began := time.Now()
	for _, at := range candidates.Due {
		if err := ctx.Err(); err != nil {
			return err
		}
		// The record decides, and not the entry. The cache does not know how long this very version has been held.
		key = layout.AppendKey(key[:0], layout.Record, &at)
		rec, err := s.get(s.db, key)
		if err == nil {
			err = s.awaitDurable(rec.stored)
		}
		if err != nil {
			return readError(at.Token, at.Keyspace, err)
		}
		if more, err := b.visit(at, &rec); err != nil || !more {
			return err
		}
		if time.Since(began) >= maxLookupTime {
			b.page.Next = new(at)
			return nil
		}
	}

	if candidates.More {
		b.page.Next = &candidates.Due[len(candidates.Due)-1]
	}
	return nil
}
