package pebble

import (
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/erasure"
	"github.com/pairdb/coordinator/backends/pebble/internal/jobs"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/backends/pebble/internal/recent"
	"github.com/pairdb/coordinator/backends/pebble/internal/reporting"
	"github.com/pairdb/coordinator/backends/pebble/internal/secondary"
	"github.com/pairdb/coordinator/backends/pebble/internal/space"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/term"
)

// secondaryIndexes are the indexes on JSON fields that the topology defines. Package secondary describes their rows.
// This file has them follow the records. The other files secondary_*.go parse, build and list.
type secondaryIndexes struct {
	*secondary.Set
	records *records
	catalog *catalog
	ledger  *ledger
	space   *space.Monitor
	stall   *stallDetector
	warn    func(error)
	unbuilt jobs.Signal // unbuilt wakes the builder.

	// The committer reuses these.
	document term.Document
	updates  []indexUpdate
	head     []byte
}

// indexUpdate is the change of a key that some indexes follow.
type indexUpdate struct {
	*change
	indexes  []*secondary.Index
	replaced parsedValue // replaced has the entries of the version before, unless err is set.
	err      error
}

func (s *secondaryIndexes) apply(w *writer, changes []change) {
	for i := range changes {
		if indexes := s.selectIndexes(&changes[i].after.key, (*secondary.Index).Follows); len(indexes) > 0 {
			s.updates = append(s.updates, indexUpdate{change: &changes[i], indexes: indexes})
		}
	}
	if len(s.updates) == 0 {
		return
	}

	s.findReplaced()
	size := w.Len()
	var broken []*secondary.Index
	var failure error
	for i := range s.updates {
		u := &s.updates[i]
		if u.err != nil {
			broken = append(broken, u.indexes...)
			failure = u.err
			continue
		}
		s.update(w, u)
	}
	s.updates = emptied(s.updates)
	s.space.Write(int64(w.Len() - size))

	if failure != nil {
		// Nobody can name the entries of a value that is unreadable, and the write must not fail for their sake.
		s.warn(fmt.Errorf("secondary indexes are built again: %w", failure))
		s.noteDropped(w, s.Restart(w.Batch, broken))
	}
	s.seal(w)
}

// selectIndexes returns the indexes for which a test of a key holds.
func (s *secondaryIndexes) selectIndexes(
	key *coord.Position, test func(*secondary.Index, *coord.Position) bool,
) (indexes []*secondary.Index) {
	for _, x := range s.All() {
		if test(x, key) {
			indexes = append(indexes, x)
		}
	}
	return indexes
}

// findReplaced finds the entries that the updates replace. What is not in memory is read concurrently.
func (s *secondaryIndexes) findReplaced() {
	var unread []*indexUpdate
	for i := range s.updates {
		u := &s.updates[i]
		old := *u.before
		if !old.mayBeDocument() {
			continue
		}
		if !old.loaded && old.size <= inlineBytes {
			s.records.cache.get(&old, inlineBytes)
		}
		if old.loaded && old.size <= inlineBytes {
			u.replaced = parse(&s.document, u.indexes, old.key.Key, old.value)
		} else {
			u.err = errNotRead
			unread = append(unread, u)
		}
	}

	readConcurrently(len(unread), func(i int, buffer *[]byte) {
		s.stall.progress()
		unread[i].replaced, unread[i].err = s.readReplaced(unread[i], buffer)
	})
}

func (s *secondaryIndexes) readReplaced(u *indexUpdate, buffer *[]byte) (parsedValue, error) {
	key := &u.before.key
	if u.before.size <= inlineBytes {
		_, replaced, err := s.parseStored(u.indexes, key, buffer)
		return replaced, err
	}

	replaced := parsedValue{indexes: u.indexes}
	for _, x := range u.indexes {
		entries, err := x.StoredTerms(s.records.db, key)
		if err != nil {
			return replaced, readError(key.Token, key.Keyspace, err)
		}
		replaced.entries = append(replaced.entries, entries)
	}
	return replaced, nil
}

// update replaces the rows of one key.
func (s *secondaryIndexes) update(w *writer, u *indexUpdate) {
	key := &u.after.key
	var parsed parsedValue
	switch {
	case !u.after.mayBeDocument():
	case u.parsed != nil && u.parsed.serves(u.indexes):
		parsed = *u.parsed
	default:
		parsed = parse(&s.document, u.indexes, key.Key, u.value)
	}

	s.head = appendEntryHead(s.head[:0], u.after.storedVersion, u.storedAt(w))
	for _, x := range u.indexes {
		before := u.replaced.versionIn(x, &u.before.storedVersion)
		after := parsed.versionIn(x, &u.after.storedVersion)
		died := s.Replace(w.Batch, x, key, &before, &after, s.head)
		if died {
			s.ledger.Note(w.Batch, erasure.Terms)
		}
		u.terms = append(u.terms, reporting.NewEntries(x.ID(), before.Entries, after.Entries))
		u.entries = append(u.entries, recent.NewEntries(x.ID(), before.Entries, after.Entries))
	}
}

// appendEntryHead appends what a brief listing needs of a record.
func appendEntryHead(dst []byte, v storedVersion, stored coord.Moment) []byte {
	v.head.Clock = nil
	if h := v.head.History; h != nil && len(h.Updates) > 1 {
		v.head.History = &coord.History{Plain: h.Plain, Updates: h.Updates[:1], Part: h.Part}
	}
	return appendRecordHead(dst, &v, stored)
}

func (s *secondaryIndexes) seal(w *writer) {
	s.Seal(w.Batch)
	w.whenDurable(s.Publish)
}

// follow makes the node have the indexes of a topology, in the commit that stores the topology.
func (s *secondaryIndexes) follow(w *writer, encoded []byte) {
	topology, _ := coord.DecodeTopology(encoded) // A node without a topology has no indexes.
	s.noteDropped(w, s.Define(w.Batch, &topology))
}

// noteDropped has the rows of dropped indexes erased, and any new index built.
func (s *secondaryIndexes) noteDropped(w *writer, dropped []coord.IndexProgress) {
	for _, x := range dropped {
		s.ledger.Note(w.Batch, erasure.Terms)
		s.space.Deleted.Add(x.Bytes)
	}
	if len(s.All()) > 0 {
		w.whenDurable(s.unbuilt.Notify)
	}
}

// lose starts all builds again, because nobody can name the entries of lost records.
func (s *secondaryIndexes) lose(w *writer, l *loss) {
	if l.takesRecords() || l.touches(layout.Secondary) {
		s.noteDropped(w, s.Restart(w.Batch, s.All()))
	}
}

func (s *secondaryIndexes) load(db *pebble.DB, w *writer) error {
	s.follow(w, s.catalog.encodedTopology())
	if err := s.Load(db); err != nil {
		s.warn(fmt.Errorf("secondary indexes are built again: %w", err))
		s.noteDropped(w, s.Restart(w.Batch, s.All()))
	}
	return nil
}

func (*secondaryIndexes) save(*writer) {}

// maxCommitEntries is the number of entries from which a commit takes no further keys. A short array can have hundreds,
// so the size of the calls bounds neither the memory of a commit, nor the time for which other tenants wait.
const maxCommitEntries = 16 << 10

// mostEntries returns how many entries a key can have in all indexes.
func (s *secondaryIndexes) mostEntries(key coord.Position) (sum int) {
	for _, x := range s.All() {
		switch {
		case !x.Covers(&key):
		case slices.ContainsFunc(x.Fields, term.IsArray):
			sum += term.MaxElements
		default:
			sum++
		}
	}
	return sum
}

// fitting returns how many of the first calls may share a commit.
func (s *secondaryIndexes) fitting(calls []*coord.Call) int {
	entries := 0
	for i, call := range calls {
		if entries >= maxCommitEntries {
			return i
		}
		if call.Kind == coord.CallApply || call.Kind == coord.CallDrop || call.Kind == coord.CallAcceptKeys {
			for k := range keysOf(call) {
				entries += s.mostEntries(positionOf(call, k))
			}
		}
	}
	return len(calls)
}

// addEntrySizes adds the entries to the sizes of some keyspaces.
func (n *Node) addEntrySizes(keyspaces []string, owned []coord.Usage) {
	if len(n.secondary.All()) == 0 {
		return
	}
	// In a migration, the node counts only a share of its keys, and the same share of its entries.
	held, _ := n.tree.Sizes(keyspaces)
	for i := range held {
		share := min(float64(owned[i].Live)/float64(max(held[i].Live, 1)), 1)
		owned[i].Live += int64(share * float64(n.secondary.Bytes(keyspaces[i])))
	}
}
