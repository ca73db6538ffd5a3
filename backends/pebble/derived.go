package pebble

import (
	"bytes"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/backfill"
	"github.com/pairdb/coordinator/backends/pebble/internal/garbage"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/backends/pebble/internal/scrub"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// listDerived returns everything that derives from the records. Commits, starts, the removal of damage, Clear, the
// indexer and VerifyIndexes all go through this list, in its order, and know no structure by name.
//
// To add an index, write a function that returns a *keyIndex, as newGarbageIndex does, and call it in this list, which
// is made once for each node. The index is then maintained, built and repaired, and
// TestDerivedStructuresOutlastEveryLoss checks that. A call that reads the index needs it as a field of Node, like
// n.garbage. A structure that is more than a set of keys implements derived itself, and also index if the indexer can
// build it.
func (n *Node) listDerived() []derived {
	return []derived{
		// The cache is first, so that a watcher whom the change log wakes cannot read the previous version.
		n.records.cache,
		&n.records.count,

		// The indexes can be built again from the records.
		n.keyspaces,
		n.names,
		n.expiries,
		n.garbage,

		// So can these two. The tree loads after the count and the expiries, and then tells which keys are stamped.
		n.tree,
		n.stamped,

		// The rest records the history of the keys. After a loss, it can only say that it does not know.
		n.gaps,
		n.lowWaterMarks,
		n.multiKey,
		n.changes,
		n.journal,
		n.pins,
		n.backups,
		n.freed,
		n.ledger,

		// These can be built again too. They follow the ledger, in which they note what they drop, even at a start.
		n.secondary,

		// These histories follow the secondary indexes, which give them the terms.
		n.recent,
		n.reports,
		n.views,
	}
}

// listParts returns all that a start loads, in that order: the node's own state, and then the derived structures.
// No record can tell the own state, and Clear leaves it.
func (n *Node) listParts() []persistent {
	// The epoch and the disk's identity tell whether this release and this node may read the rest.
	parts := []persistent{n.epoch, n.clock, n.disk, n.promises, n.horizon, n.catalog, n.auditor, n.healer}
	for _, d := range n.section.derived {
		parts = append(parts, d)
	}
	return parts
}

// persistent is a part of the node that has state in memory, and usually a copy of it on disk.
type persistent interface {
	// load reads the state at a start. The node serves no call before w is committed.
	load(db *pebble.DB, w *writer) error
	// save writes all that load reads, from memory. That replaces a copy which lies in a damaged table.
	// What is too large for memory is left out, and lose deals with it.
	save(w *writer)
}

// derived is a structure that follows the records. It changes in the same commit as they do, so no crash parts the two.
type derived interface {
	persistent
	// apply follows the changes of a commit. They are valid until the functions of w.whenDurable have run.
	apply(w *writer, changes []change)
	// lose follows a commit that removes keys unread, and so cannot name them as changes. No reader is running.
	lose(w *writer, l *loss)
}

// loss is what damage or Clear takes from the database.
//
// A damaged range of Pebble's keys may have records, entries of indexes, or both. One commit removes those records
// and calls lose. Only then is the range cut out. A crash may come in between, so after lose, a structure must be
// right both with and without the range. An index that loses entries of its own is repaired by the node alone.
// Lost records are sent again by other replicas, and arrive as ordinary changes.
type loss struct {
	keys   pebble.KeyRange
	tokens []ring.Span // tokens are those whose records the commit removes. It is empty if no record is lost.
	// total is set if the disk is cleared. Nothing is cut out then, so lose must remove all entries.
	total bool
}

func damageOf(keys pebble.KeyRange) *loss { return &loss{keys: keys, tokens: scrub.TokensOf(keys)} }

func lossOfEverything() *loss {
	keys := pebble.KeyRange{Start: []byte{0}, End: []byte{0xff}}
	return &loss{keys: keys, tokens: []ring.Span{ring.Everything()}, total: true}
}

func (l *loss) takesRecords() bool { return len(l.tokens) > 0 }

// touches reports whether the loss takes keys of a namespace.
func (l *loss) touches(namespace byte) bool { return scrub.Touches(l.keys, namespace) }

// lose removes the records of a loss, and tells everything that derives from them. The caller has locked Node.content.
func (cs *criticalSection) lose(w *writer, l *loss) {
	w.Sync = true // No crash may bring back what depends on a range, once that range is cut out.
	cs.records.remove(w, l.tokens)
	for _, d := range cs.derived {
		d.lose(w, l)
	}
	w.whenDurable(cs.reindex.Notify)
}

// index is a derived structure whose entries on disk each depend on one record. The indexer builds it in the
// background, by passing each record to apply as if it were new, also if its entries exist. Commits go on meanwhile.
// Until the index is complete, a reader must either fail with coord.ErrIndexIncomplete, or walk the records instead.
type index interface {
	derived
	// namespace returns the first byte of the entries' Pebble keys. No other structure may use it.
	namespace() byte
	// begin starts the index, if the given cluster version has it. It is called at each start, and for each new epoch.
	begin(w *writer, version coord.ClusterVersion, noRecords bool)
	// next returns the Pebble key of the first record that may lack entries. It is empty if there is nothing to build.
	next() []byte
	// advance records that the records below next have their entries. After the last record, next is empty.
	advance(w *writer, next []byte)
}

// indexesOf returns the indexes of a list.
func indexesOf(list []derived) (indexes []index) {
	for _, d := range list {
		if x, ok := d.(index); ok {
			indexes = append(indexes, x)
		}
	}
	return indexes
}

// newGarbageIndex returns the index of the records that can become garbage.
func newGarbageIndex() *keyIndex {
	return &keyIndex{
		prefix: layout.Garbage, cursorKey: layout.GarbageKey, since: coord.ClusterVersion4,
		appendEntry: garbage.AppendEntry,
	}
}

// keyIndex is the simplest kind of index: a set of Pebble keys, with at most one for each record.
// After damage to the index or to any record, it is emptied and built again. Clear only empties it.
type keyIndex struct {
	// A new index adds these two to the constants of package layout, which show what is taken.
	prefix    byte   // prefix is the index's own namespace.
	cursorKey string // cursorKey stores how far the index is built. Like all keys of state, it begins with 'm'.
	// since is the first cluster version with the index. For a new index, no earlier release may support that version.
	// After a rollback, such a release would change records without their entries.
	since coord.ClusterVersion
	// appendEntry appends the entry of a version, which begins with prefix, or nothing if the version has no entry.
	// It also gets tombstones and internal keys. The entry may depend on nothing but the arguments, and must contain
	// both the keyspace and the key, so that no two records share an entry.
	appendEntry func(dst []byte, key *coord.Position, version *coord.Head) []byte

	backfill.Cursor        // A reader asks Complete before it opens an iterator.
	stale, fresh    []byte // These are reusable buffers.
}

func (x *keyIndex) apply(w *writer, changes []change) {
	if !x.Begun() {
		return
	}
	for i := range changes {
		x.stale = x.entryOf(x.stale[:0], changes[i].before)
		x.fresh = x.entryOf(x.fresh[:0], changes[i].after)
		if bytes.Equal(x.stale, x.fresh) {
			continue
		}
		if len(x.stale) > 0 {
			w.Remove(x.stale)
		}
		if len(x.fresh) > 0 {
			w.Put(x.fresh, nil)
		}
	}
}

func (x *keyIndex) entryOf(dst []byte, e *entry) []byte {
	if !e.head.Exists() {
		return dst
	}
	return x.appendEntry(dst, &e.key, &e.head)
}

func (x *keyIndex) lose(w *writer, l *loss) {
	// Nobody can name the entries of lost records, so all entries go.
	if !x.Begun() || !(l.takesRecords() || l.touches(x.prefix)) {
		return
	}
	w.RemoveAll(x.prefix)
	if !l.total {
		x.Restart(w.Batch)
	}
}

func (x *keyIndex) begin(w *writer, version coord.ClusterVersion, noRecords bool) {
	if version >= x.since {
		x.Begin(w.Batch, noRecords)
		w.whenDurable(x.Publish)
	}
}

func (x *keyIndex) advance(w *writer, next []byte) {
	x.Advance(w.Batch, next)
	w.whenDurable(x.Publish)
}

func (x *keyIndex) load(db *pebble.DB, _ *writer) error { return x.Load(db, x.cursorKey) }
func (x *keyIndex) save(w *writer)                      { x.Save(w.Batch) }
func (x *keyIndex) namespace() byte                     { return x.prefix }
func (x *keyIndex) next() []byte                        { return x.Next() }
