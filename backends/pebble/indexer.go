package pebble

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// One step of the indexer reads at most this much, because writes wait for the step.
const (
	indexStepRecords = 1024
	indexStepBytes   = 512 << 10
	indexStepShare   = 512 // A node with little memory reads only this fraction of its memory.
)

// index is a structure on disk that can be built from the records. Its functions run on the committer goroutine.
type index struct {
	cursor
	// add adds the entries of a record to a batch. They may exist already.
	// rec is the zero record if the stored one cannot be decoded.
	add func(b *layout.Batch, at *coord.Position, rec *record)
}

// cursor says how far an index is built. backfill.Cursor describes the methods.
type cursor interface {
	Next() []byte
	Advance(b *layout.Batch, next []byte)
	Publish()
}

// indexer builds the indexes that an upgrade has begun, or that damage has made incomplete.
// All of them share one pass over the records.
type indexer struct {
	node    *Node
	indexes []index
	wake    chan struct{} // wake is signalled when an index may need to be built.
}

func newIndexer(n *Node) indexer {
	return indexer{node: n, wake: make(chan struct{}, 1), indexes: []index{
		{&n.keyspaces, n.keyspaces.add},
		{&n.names.Entries, n.names.add},
		{&n.names.Heads, n.names.add},
		{&n.garbage, n.garbage.add},
	}}
}

// publish follows a commit that may have begun or completed an index. It runs on the committer goroutine.
func (x *indexer) publish() {
	for _, index := range x.indexes {
		index.Publish()
	}
}

func (x *indexer) signal() {
	select {
	case x.wake <- struct{}{}:
	default:
	}
}

// run builds indexes whenever any is incomplete, until the node is closed.
func (x *indexer) run() {
	n := x.node
	for {
		var retry <-chan time.Time
		if err := x.build(); err != nil && n.Unavailable() == nil {
			n.warn(fmt.Errorf("build indexes: %w", err))
			retry = time.After(warnEvery) // The cause, such as a full disk, may pass.
		}

		select {
		case <-n.background.Done():
			return
		case <-x.wake:
		case <-retry:
		}
	}
}

// build takes steps until all indexes are complete.
func (x *indexer) build() error {
	n := x.node
	job := n.jobs.Begin("index")
	for {
		var read int64
		var next []byte
		err := n.calls.run(context.Background(), 0, func() (err error) {
			read, err = x.step()
			next = x.next()
			return err
		})
		if len(next) == 0 && err == nil {
			job.Report(1)
			return nil
		}
		job.Report(float64(layout.TokenOf(next)) / math.MaxUint64)
		if err != nil {
			return err
		}
		if err := job.Rest(n.background, read); err != nil {
			return err
		}
	}
}

// incomplete returns the indexes that lack entries.
func (x *indexer) incomplete() []index {
	return slices.DeleteFunc(slices.Clone(x.indexes), func(i index) bool { return len(i.Next()) == 0 })
}

// next returns the lowest cursor, or nil if all indexes are complete.
func (x *indexer) next() (lowest []byte) {
	for _, index := range x.incomplete() {
		if lowest == nil || bytes.Compare(index.Next(), lowest) < 0 {
			lowest = index.Next()
		}
	}
	return lowest
}

// step commits the entries of the next records, and returns how many bytes it has read.
// It runs on the committer goroutine, so no record changes between the read and the commit.
func (x *indexer) step() (read int64, err error) {
	n := x.node
	incomplete := x.incomplete()
	if len(incomplete) == 0 {
		return 0, nil
	}
	if err := n.space.Check(); err != nil {
		return 0, err // An index must not use up the reserve that deletions need.
	}

	b := n.db.newBatch()
	defer b.Close()
	records := 0
	maxBytes := min(indexStepBytes, n.opts.MemoryBytes/indexStepShare)
	next, err := layout.EachRecord(n.db, x.next(), func(at coord.Position, stored []byte) (more bool) {
		rec, err := decodeRecord(stored, n.records.ids.bytes)
		if err != nil {
			rec = record{} // One bad record must not keep the indexes incomplete for ever.
		}
		for _, index := range incomplete {
			index.add(b, &at, &rec)
		}
		records++
		read += int64(len(at.Key) + len(stored))
		return records < indexStepRecords && read < maxBytes
	})
	if err != nil {
		return read, err
	}

	for _, index := range incomplete {
		ahead := len(next) > 0 && bytes.Compare(index.Next(), next) > 0
		if !ahead { // An index that began earlier keeps its cursor until the others have caught up.
			index.Advance(b, next)
		}
	}
	n.space.Write(int64(b.Len()))
	if err := n.db.commit(b); err != nil {
		return read, err
	}
	x.publish()
	return read, nil
}

// keyspaceIndexes is the cursor of the indexes by keyspace and by expiry time. Every data directory has had those
// from its start, so only damage makes them incomplete. The methods run on the committer goroutine.
type keyspaceIndexes struct {
	node *Node
	next []byte
}

// load sets the cursor from the number under layout.UnindexedKey. That is 0 if the indexes are complete, and otherwise
// at most 1 above the token at which the rebuild continues. Release 0.3.0 writes only 1, and reads any other as 1.
func (k *keyspaceIndexes) load(stored uint64) {
	if stored != 0 {
		k.next, _ = recordsOf(ring.Span{First: ring.Token(stored - 1)}, nil)
		k.node.records.unindexed.Store(true)
	}
}

func (k *keyspaceIndexes) save(b *layout.Batch) {
	if len(k.next) > 0 {
		b.PutNumber(layout.UnindexedKey, max(uint64(layout.TokenOf(k.next)), 1))
	}
}

// restart makes the indexes incomplete. The caller has locked Node.content.
func (k *keyspaceIndexes) restart(b *layout.Batch) {
	k.load(1)
	k.save(b)
}

func (k *keyspaceIndexes) add(b *layout.Batch, at *coord.Position, rec *record) {
	b.Put(layout.AppendIndexKey(nil, at), nil)
	k.node.expiries.Update(b, at, &coord.Head{}, &rec.head, rec.size)
}

// Next implements cursor.
func (k *keyspaceIndexes) Next() []byte { return k.next }

// Advance implements cursor.
func (k *keyspaceIndexes) Advance(b *layout.Batch, next []byte) {
	k.next = next
	k.save(b)
	if len(next) == 0 {
		b.Remove([]byte(layout.UnindexedKey))
		// The tenants' sizes are recounted, because values may have expired while the expiry index was incomplete.
		k.node.tree.Invalidate(b)
		k.node.auditor.signal()
	}
}

// Publish implements cursor.
func (k *keyspaceIndexes) Publish() {
	n := k.node
	if len(k.next) > 0 || !n.records.unindexed.Load() {
		return
	}

	// The lock waits for running scans, whose iterators may still see the incomplete index.
	n.content.Lock()
	defer n.content.Unlock()
	n.records.unindexed.Store(false)
}
