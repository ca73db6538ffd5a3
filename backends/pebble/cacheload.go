package pebble

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/pairdb/coordinator/backends/pebble/internal/hashtree"
	"github.com/pairdb/coordinator/backends/pebble/internal/jobs"
	"github.com/pairdb/coordinator/backends/pebble/internal/resident"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

const (
	reloadEvery = 5 * time.Second
	// After a load of the cache, the node rests reloadRest times as long as the load took.
	reloadRest = 20
	// recordsPerIterator limits how long a load keeps replaced tables on the disk.
	recordsPerIterator = 16 << 10
)

// cacheLoader fills the key cache at the start, and again whenever evicted keys would all fit.
// While the hash tree is not counted, the auditor fills the cache instead.
type cacheLoader struct {
	records *records
	names   *nameIndex
	tree    *hashtree.Tree
	tasks   tasks
	jobs    *jobs.Set
	due     bool // due is set if the next call of work must load, even if the keys do not fit.
}

func (c *cacheLoader) work(ctx context.Context) (rest time.Duration, err error) {
	began := time.Now()
	cache := c.records.cache
	cache.Lend(c.tree.ExcessBytes())

	totals := c.tree.Totals()
	if c.due || (totals.Counted && cache.HasRoom(c.records.count.Load()-totals.Receipts, totals.Receipts)) {
		c.due = false
		cache.DropAbsent()
		err = c.fill(ctx)
	}
	if errors.Is(err, coord.ErrIndexIncomplete) {
		err = nil // Damage has interrupted the load, and is reported elsewhere.
	}
	return reloadEvery + reloadRest*time.Since(began), err
}

// cacheLoad is one load of the key cache.
type cacheLoad struct {
	*cacheLoader
	ctx  context.Context
	load resident.Load
	pace recordPacer
	last *coord.Position // last is the key after which a walk has paused, or nil at the start and at the end.
}

// fill loads the cache until it has all keys, or no more room.
func (c *cacheLoader) fill(ctx context.Context) error {
	pass := c.jobs.Begin("key_cache")
	l := cacheLoad{cacheLoader: c, ctx: ctx, pace: recordPacer{pass: pass}}
	err := c.tasks.await(ctx, func(*criticalSection) error {
		l.load = c.records.cache.BeginLoad()
		return nil
	})
	if err != nil {
		return err
	}

	// The index by name is much smaller than the records, which are worth reading only if their values can stay.
	totals := c.tree.Totals()
	walk := l.walkHeads
	if totals.Bytes <= c.records.cache.Capacity() || !c.names.Heads.Complete() {
		walk = l.walkRecords
	}
	for more := true; more; {
		pass.Report(float64(l.pace.records) / float64(max(totals.Keys, 1)))
		after := l.last
		l.last = nil
		if err := walk(after); err != nil {
			return err
		}
		more = l.last != nil && !l.load.Full()
	}
	if l.last != nil {
		l.load.Omit(l.highestGuest())
	}

	// The walk may have missed a key whose removal is not durable yet. That key must not seem absent before it is.
	return c.tasks.await(ctx, func(*criticalSection) error {
		l.load.Finish()
		pass.Report(1)
		return nil
	})
}

func (l *cacheLoad) walkRecords(after *coord.Position) error {
	return l.records.walk(l.ctx, l.records.db, coord.ScanRequest{Span: ring.Everything(), After: after}, l.visit)
}

func (l *cacheLoad) walkHeads(after *coord.Position) error {
	var from coord.Position
	if after != nil {
		from = coord.Position{Keyspace: after.Keyspace, Key: after.Key + "\x00"}
	}
	return l.names.WalkHeads(l.records.db, from, func(at coord.Position, head []byte) (more bool, err error) {
		rec, err := l.names.decode(&at, head)
		if err != nil {
			return false, err
		}
		return l.visit(at, &rec)
	})
}

func (l *cacheLoad) visit(at coord.Position, rec *record) (more bool, err error) {
	l.records.cache.add(l.load, new(l.records.entryOf(at, rec)))
	err = l.pace.step(l.ctx, &at, rec)

	visits := l.pace.records
	if visits%recordsPerIterator == 0 || (visits%checkEvery == 0 && l.load.Full()) {
		l.last = new(at)
	}
	return l.last == nil, err
}

// highestGuest returns an upper bound of the stored keys' ranks. With it, even a cache that has not seen all keys
// knows that a new stamped key is absent.
func (l *cacheLoad) highestGuest() resident.Rank {
	keyspaces, known := l.tree.StampedKeyspaces()
	if !known {
		return math.MaxInt64
	}

	highest := resident.Rank(1) // This is the rank of receipts without a stamp.
	for _, keyspace := range keyspaces {
		// The order by name is the order by stamp.
		scan := coord.ListRequest{Keyspace: keyspace, Order: coord.ByNameReversed, Prefix: coord.StampedPrefix}
		err := l.names.Walk(l.records.db, &scan, func(at coord.Position, _ []byte) (more bool, err error) {
			highest = max(highest, rank(new(scratch).key(&at)))
			return coord.StampOf(at.Key) <= 0, l.pace.step(l.ctx, &at, &record{})
		})
		if err != nil {
			return math.MaxInt64
		}
	}
	return highest
}
