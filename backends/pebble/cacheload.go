package pebble

import (
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/pairdb/coordinator/backends/pebble/internal/resident"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/ring"
)

const (
	reloadEvery = 5 * time.Second
	// After a load of the cache, the node rests reloadRest times as long as the load took.
	reloadRest = 20
	// recordsPerIterator limits how long a load keeps replaced tables on the disk.
	recordsPerIterator = 16 << 10
)

// keepCacheComplete loads the cache at the start if asked to, and again whenever evicted keys would all fit,
// until the node is closed. While the hash tree is not counted, the auditor loads the cache instead.
func keepCacheComplete(n *Node, load bool) {
	cache := n.records.cache
	for {
		began := time.Now()
		cache.Lend(n.tree.ExcessBytes())
		if load {
			cache.DropAbsent()
			err := loadCache(n)
			if err != nil && !errors.Is(err, coord.ErrIndexIncomplete) && n.Unavailable() == nil {
				n.warn(fmt.Errorf("load the key cache: %w", err))
			}
		}
		if !backoff.Sleep(n.background, reloadEvery+reloadRest*time.Since(began)) {
			return
		}

		totals := n.tree.Totals()
		load = totals.Counted && cache.HasRoom(n.records.count.Load()-totals.Receipts, totals.Receipts)
	}
}

// cacheLoader is one load of the key cache.
type cacheLoader struct {
	node *Node
	load resident.Load
	pace recordPacer
	last *coord.Position // last is the key after which a walk has paused, or nil at the start and at the end.
}

// loadCache fills the cache until it has all keys, or no more room.
func loadCache(n *Node) error {
	job := n.jobs.Begin("key_cache")
	l := cacheLoader{node: n, pace: recordPacer{job: job}}
	err := n.betweenCommits(func() error {
		l.load = n.records.cache.BeginLoad()
		return nil
	})
	if err != nil {
		return err
	}

	// The index by name is much smaller than the records, which are worth reading only if their values can stay.
	totals := n.tree.Totals()
	walk := l.walkHeads
	if totals.Bytes <= n.records.cache.Capacity() || !n.names.Heads.Complete() {
		walk = l.walkRecords
	}
	for more := true; more; {
		job.Report(float64(l.pace.records) / float64(max(totals.Keys, 1)))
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
	return n.betweenCommits(func() error {
		l.load.Finish()
		job.Report(1)
		return nil
	})
}

func (l *cacheLoader) walkRecords(after *coord.Position) error {
	n := l.node
	return n.records.walk(n.background, n.db, coord.ScanRequest{Span: ring.Everything(), After: after}, l.visit)
}

func (l *cacheLoader) walkHeads(after *coord.Position) error {
	n := l.node
	var from coord.Position
	if after != nil {
		from = coord.Position{Keyspace: after.Keyspace, Key: after.Key + "\x00"}
	}
	return n.names.WalkHeads(n.db, from, func(at coord.Position, head []byte) (more bool, err error) {
		rec, err := n.names.decode(&at, head)
		if err != nil {
			return false, err
		}
		return l.visit(at, &rec)
	})
}

func (l *cacheLoader) visit(at coord.Position, rec *record) (more bool, err error) {
	n := l.node
	n.records.cache.load(l.load, new(n.records.entryOf(at, rec)))
	err = l.pace.step(n.background, &at, rec)

	visits := l.pace.records
	if visits%recordsPerIterator == 0 || (visits%checkEvery == 0 && l.load.Full()) {
		l.last = new(at)
	}
	return l.last == nil, err
}

// highestGuest returns an upper bound of the stored keys' ranks. With it, even a cache that has not seen all keys
// knows that a new stamped key is absent.
func (l *cacheLoader) highestGuest() resident.Rank {
	n := l.node
	keyspaces, known := n.tree.StampedKeyspaces()
	if !known {
		return math.MaxInt64
	}

	highest := resident.Rank(1) // This is the rank of receipts without a stamp.
	for _, keyspace := range keyspaces {
		// The order by name is the order by stamp.
		scan := coord.ListRequest{Keyspace: keyspace, Order: coord.ByNameReversed, Prefix: coord.StampedPrefix}
		err := n.names.Walk(n.db, &scan, func(at coord.Position, _ []byte) (more bool, err error) {
			highest = max(highest, rank(new(scratch).key(&at)))
			return coord.StampOf(at.Key) <= 0, l.pace.step(n.background, &at, &record{})
		})
		if err != nil {
			return math.MaxInt64
		}
	}
	return highest
}
