package pebble

import (
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/hashtree"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/backends/pebble/internal/space"
	"github.com/pairdb/coordinator/coord"
)

// keyCount is the number of keys that the node stores, tombstones included.
type keyCount struct{ atomic.Int64 }

func (c *keyCount) load(db *pebble.DB, _ *writer) error {
	keys, err := layout.Number(db, layout.KeyCountKey)
	c.Store(int64(keys))
	return err
}

func (c *keyCount) save(w *writer) { w.PutNumber(layout.KeyCountKey, uint64(c.Load())) }

func (c *keyCount) apply(w *writer, changes []change) {
	keys := c.Load()
	for i := range changes {
		if changes[i].existed() {
			keys--
		}
		if changes[i].exists() {
			keys++
		}
	}
	c.set(w, keys)
}

// lose leaves the number too high after damage, until the auditor has counted the records again.
func (c *keyCount) lose(w *writer, l *loss) {
	if l.total {
		c.set(w, 0)
	}
}

func (c *keyCount) set(w *writer, keys int64) {
	if keys != c.Load() {
		w.PutNumber(layout.KeyCountKey, uint64(keys))
		w.whenDurable(func() { c.Store(keys) })
	}
}

// freedBytes estimates how much was deleted and may still take up space. When enough has added up, the eraser frees it.
type freedBytes struct {
	space *space.Monitor
	db    *database
}

func (f *freedBytes) load(db *pebble.DB, _ *writer) error {
	bytes, err := layout.Number(db, layout.DeletedKey)
	f.space.Deleted.Store(int64(bytes))
	return err
}

func (f *freedBytes) save(w *writer) { w.PutNumber(layout.DeletedKey, uint64(f.space.Deleted.Load())) }

// apply counts only in memory. An estimate need not burden each commit, and is saved with the running time.
func (f *freedBytes) apply(_ *writer, changes []change) {
	var freed int64
	for i := range changes {
		freed += changes[i].freedBytes()
	}
	f.space.Deleted.Add(freed)
}

// lose counts nothing for damage, because cutting out a range frees its space.
func (f *freedBytes) lose(w *writer, l *loss) {
	if l.total {
		w.whenDurable(func() { f.space.Cleared(f.db.fileBytes()) })
	}
}

// freedBytes estimates how much the change deletes: a whole value, or elements of a collection.
func (ch *change) freedBytes() int64 {
	before, after := ch.before, ch.after
	valueGone := after.head.Tombstone || after.head.Stripped || !after.head.Exists()
	if before.head.Exists() && valueGone {
		return hashtree.KeyBytes(&after.key, before.size)
	}
	if after.head.Type != coord.TypeString && after.size < before.size {
		return int64(before.size - after.size)
	}
	return 0
}
