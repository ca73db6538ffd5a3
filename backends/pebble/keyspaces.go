package pebble

import (
	"bytes"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// keyspaceIndex lists the keys of each keyspace by token, so that one tenant can be scanned alone.
type keyspaceIndex struct {
	*sharedCursor
	key []byte // key is a reusable buffer.
}

func (x *keyspaceIndex) apply(w *writer, changes []change) {
	for i := range changes {
		ch := &changes[i]
		if ch.exists() == ch.existed() {
			continue // The index holds no versions.
		}
		x.key = layout.AppendIndexKey(x.key[:0], &ch.after.key)
		if ch.exists() {
			w.Put(x.key, nil)
		} else {
			w.Remove(x.key)
		}
	}
}

// lose leaves the entries of lost records. They only name a key, which a reader then finds absent.
func (x *keyspaceIndex) lose(w *writer, l *loss) {
	switch {
	case l.total:
		w.RemoveAll(layout.Index)
	case l.touches(layout.Index):
		x.restart(w)
	}
}

func (x *keyspaceIndex) harmless([]byte) bool { return true }
func (x *keyspaceIndex) namespace() byte      { return layout.Index }

// sharedCursor says how far the indexes by keyspace and by expiry time are built, which are always built together.
// Every data directory has had those two from its start, so only damage makes them incomplete.
type sharedCursor struct {
	records *records
	content diskLock
	at      []byte // at is the first record that may lack entries, or is empty.
}

// load reads the number under layout.UnindexedKey. That is 0 if the indexes are complete, and otherwise at most 1 above
// the token at which the rebuild continues.
func (c *sharedCursor) load(db *pebble.DB, _ *writer) error {
	stored, err := layout.Number(db, layout.UnindexedKey)
	if stored != 0 {
		c.continueAt(ring.Token(stored - 1))
	}
	return err
}

func (c *sharedCursor) continueAt(token ring.Token) {
	c.at, _ = recordsOf(ring.Span{First: token}, nil)
	c.records.unindexed.Store(true)
}

func (c *sharedCursor) save(w *writer) {
	if len(c.at) > 0 {
		w.PutNumber(layout.UnindexedKey, max(uint64(layout.TokenOf(c.at)), 1))
	}
}

// restart makes both indexes incomplete. No reader may be running.
func (c *sharedCursor) restart(w *writer) {
	c.continueAt(0)
	c.save(w)
}

func (c *sharedCursor) begin(*writer, coord.ClusterVersion, bool) {}
func (c *sharedCursor) next() []byte                              { return c.at }

func (c *sharedCursor) advance(w *writer, next []byte) {
	switch {
	case len(c.at) == 0:
		// The other index has just completed both.
	case len(next) == 0:
		c.at = nil
		w.Remove([]byte(layout.UnindexedKey))
		w.whenDurable(c.publish)
	case bytes.Compare(next, c.at) > 0:
		c.at = next
		c.save(w)
	}
}

// publish lets readers use the indexes. The lock waits for running scans, whose iterators may still lack entries.
func (c *sharedCursor) publish() {
	c.content.Lock()
	defer c.content.Unlock()
	c.records.unindexed.Store(false)
}
