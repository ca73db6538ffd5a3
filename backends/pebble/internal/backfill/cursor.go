// Package backfill records how far an index has been built for the records that a storage node already had.
//
// From the moment when an index begins, every commit maintains it. A pass in the background adds the older records.
// Each step of that pass is one commit, which also stores the cursor, so the pass continues after a crash.
//
// The invariant: every record below the cursor has its entries in the index.
//
// The command "make test PART=node" tests this package.
package backfill

import (
	"bytes"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
)

// Cursor is the state of one index. Any goroutine may call Complete. The other methods belong to the goroutine that
// commits, and take effect with the given batch: a node stops if a commit fails.
type Cursor struct {
	key      string // key is the Pebble key that stores next.
	next     []byte // next is nil before the index has begun, and empty once the index is complete.
	complete atomic.Bool
}

// Load reads the cursor at a start of the node. The cursor is stored under the given Pebble key.
func (c *Cursor) Load(r pebble.Reader, key string) (err error) {
	c.key = key
	c.next, err = layout.Get(r, []byte(key))
	c.Publish()
	return err
}

// Save adds the cursor to a batch.
func (c *Cursor) Save(b *layout.Batch) {
	if c.Begun() {
		b.Put([]byte(c.key), c.next)
	}
}

// Begun reports whether commits must maintain the index.
func (c *Cursor) Begun() bool { return c.next != nil }

// Begin starts the index, unless that has happened before. The index of an empty node is complete at once.
func (c *Cursor) Begin(b *layout.Batch, empty bool) {
	if c.Begun() {
		return
	}
	if empty {
		c.set(b, []byte{})
	} else {
		c.set(b, []byte{layout.Record})
	}
}

// Restart makes the index incomplete, because entries are about to be lost. Nobody may be reading the index.
func (c *Cursor) Restart(b *layout.Batch) {
	c.set(b, []byte{layout.Record})
	c.Publish()
}

// Next returns the Pebble key of the first record that may lack entries. It is empty if there is nothing to build.
func (c *Cursor) Next() []byte { return c.next }

// Advance records that a batch adds the entries of the records below next. After the last record, next is empty but
// not nil. Indexes share a pass, and one that is ahead keeps its cursor until the others have caught up.
func (c *Cursor) Advance(b *layout.Batch, next []byte) {
	ahead := len(c.next) == 0 || (len(next) > 0 && bytes.Compare(c.next, next) > 0)
	if !ahead {
		c.set(b, next)
	}
}

func (c *Cursor) set(b *layout.Batch, next []byte) {
	c.next = next
	c.Save(b)
}

// Lowest returns the lower of two results of Next. An empty one has nothing left to build, and so is the higher.
func Lowest(a, b []byte) []byte {
	if len(a) == 0 || (len(b) > 0 && bytes.Compare(b, a) < 0) {
		return b
	}
	return a
}

// Publish lets readers use an index that the last commit has completed.
func (c *Cursor) Publish() { c.complete.Store(c.Begun() && len(c.next) == 0) }

// Complete reports whether the index may be read. A reader must ask before it opens an iterator or takes a snapshot.
func (c *Cursor) Complete() bool { return c.complete.Load() }
