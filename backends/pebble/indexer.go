package pebble

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/pairdb/coordinator/backends/pebble/internal/backfill"
	"github.com/pairdb/coordinator/backends/pebble/internal/jobs"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
)

// One step of the indexer reads at most this much, because writes wait for the step.
const (
	indexStepRecords = 1024
	indexStepBytes   = 512 << 10
	indexStepShare   = 512 // A node with little memory reads only this fraction of its memory.
)

// indexer builds the indexes that an upgrade has begun, or that damage has made incomplete.
// All of them share one pass over the records.
type indexer struct {
	indexes   []index
	records   *records
	tasks     tasks
	jobs      *jobs.Set
	stepBytes int64
	wake      jobs.Signal // wake is signalled when an index may need to be built.
}

// begin starts the indexes that the cluster version of an epoch has. A node without an epoch gets those that every
// cluster has.
func (x *indexer) begin(w *writer, epoch uint64) {
	version := max(coord.ClusterVersionOf(epoch), coord.OldestClusterVersion)
	for _, index := range x.indexes {
		index.begin(w, version, x.records.count.Load() == 0)
	}
	w.whenDurable(x.wake.Notify)
}

// work takes steps until all indexes are complete.
func (x *indexer) work(ctx context.Context) (rest time.Duration, err error) {
	pass := x.jobs.Begin("index")
	for {
		var read int64
		var next []byte
		err := x.tasks.await(ctx, func(cs *criticalSection) (err error) {
			read, err = x.step(cs)
			next = lowestCursor(x.incomplete(cs))
			return err
		})
		if len(next) == 0 && err == nil {
			pass.Report(1)
			return jobs.UntilWoken, nil
		}

		pass.Report(float64(layout.TokenOf(next)) / math.MaxUint64)
		if err == nil {
			err = pass.Rest(ctx, read)
		}
		if err != nil {
			return jobs.UntilWoken, err
		}
	}
}

// incomplete returns the indexes that lack entries.
func (x *indexer) incomplete(*criticalSection) []index {
	return slices.DeleteFunc(slices.Clone(x.indexes), func(i index) bool { return len(i.next()) == 0 })
}

// lowestCursor returns the first record that one of some indexes needs, or nil.
func lowestCursor(indexes []index) (lowest []byte) {
	for _, index := range indexes {
		lowest = backfill.Lowest(lowest, index.next())
	}
	return lowest
}

// step commits the entries of the next records, and returns how many bytes it has read.
func (x *indexer) step(cs *criticalSection) (read int64, err error) {
	incomplete := x.incomplete(cs)
	if len(incomplete) == 0 {
		return 0, nil
	}

	err = cs.commit(rebuild, func(w *writer) error {
		records := 0
		add := func(at coord.Position, stored []byte) (more bool) {
			rec, err := decodeRecord(stored, x.records.intern)
			if err != nil {
				rec = record{} // One bad record must not keep the indexes incomplete for ever.
			}
			creation := creationOf(at, &rec)
			for _, index := range incomplete {
				index.apply(w, creation)
			}
			records++
			read += int64(len(at.Key) + len(stored))
			return records < indexStepRecords && read < x.stepBytes
		}
		next, err := layout.EachRecord(x.records.db, lowestCursor(incomplete), add)
		if err != nil {
			return err
		}

		for _, index := range incomplete {
			index.advance(w, next)
		}
		return nil
	})
	return read, err
}

// creationOf presents a stored record to an index as if a commit created it. The zero record stands for one that
// cannot be decoded.
func creationOf(key coord.Position, rec *record) []change {
	return []change{{
		before: &entry{key: key}, after: &entry{key: key, storedVersion: rec.storedVersion},
		stored: rec.stored, undecodable: !rec.head.Exists(),
	}}
}
