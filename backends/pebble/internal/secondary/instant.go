package secondary

import (
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/gaps"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/term"
)

// Instant is what the walks of one snapshot need to know of an index. After Keep, it is safe for concurrent use.
type Instant struct {
	// MayBeCrowded is set unless the index has no crowded key, or gets its first by a commit that is under way.
	MayBeCrowded bool

	set   *Set
	index *Index
	gaps  gaps.List
	since *additions // since is nil if the walks add no gaps.
}

// Capture calls a function that opens a snapshot, and returns the state of an index in it. It fails with
// coord.ErrIndexIncomplete, and calls nothing, unless the index is defined, and built for a keyspace.
func (s *Set) Capture(id coord.IndexID, keyspace string, openSnapshot func()) (*Instant, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	x := s.find(id)
	if x == nil || !x.built.finished(keyspace) {
		return nil, coord.ErrIndexIncomplete
	}
	openSnapshot()
	gaps := s.gaps.Of(keyspace)
	return &Instant{MayBeCrowded: x.progress.Crowded > 0, set: s, index: x, gaps: gaps, since: s.latest}, nil
}

// ID returns the id of the index.
func (i *Instant) ID() coord.IndexID { return i.index.id }

// Keep lets the instant last. Later walks add no gaps, because that needs all rows which were added meanwhile.
func (i *Instant) Keep() { i.since = nil }

// Entries passes some entries to visit, in order, until visit returns false or fails. A head is valid only during the
// call. now is the node's running time.
func (i *Instant) Entries(
	snapshot pebble.Reader, rows *coord.Rows, reverse bool, now time.Duration,
	visit func(entry coord.Position, head []byte) (more bool, err error),
) error {
	req := &coord.IndexRequest{Fixed: rows.Fixed}
	req.ListRequest = coord.ListRequest{Keyspace: rows.Keyspace, Start: rows.Start, End: rows.End, Order: coord.ByName}
	if reverse {
		req.Order = coord.ByNameReversed
	}
	it, err := snapshot.NewIter(nil)
	if err != nil {
		return layout.Explain(err)
	}

	r := &Reader{
		set: i.set, req: req, prefix: i.index.appendPrefix(make([]byte, 0, 64), rows.Keyspace, rows.Prefix),
		iterators: []*pebble.Iterator{it}, gaps: i.gaps, since: i.since,
	}
	defer r.Close(now)
	return r.Entries(visit)
}

// Opaque is Entries for the opaque keys of the rows' prefix. Only Start bounds their names.
func (i *Instant) Opaque(
	snapshot pebble.Reader, rows *coord.Rows, visit func(row coord.Position, locked bool) (more bool, err error),
) error {
	opaque := coord.Rows{Keyspace: rows.Keyspace, Prefix: rows.Prefix, Fixed: []string{opaqueTerm}, Start: rows.Start}
	opaque.End = term.Mark[len(opaqueTerm):]
	return i.quiet().Entries(snapshot, &opaque, false, 0, func(row coord.Position, flag []byte) (bool, error) {
		return visit(row, flag[0] != 0)
	})
}

// quiet returns the same instant, whose walks add no gaps.
func (i *Instant) quiet() *Instant { return &Instant{set: i.set, index: i.index, gaps: i.gaps} }

// HasOpaque reports whether the rows' prefix has opaque keys.
func (i *Instant) HasOpaque(snapshot pebble.Reader, rows *coord.Rows) (found bool, _ error) {
	all := coord.Rows{Keyspace: rows.Keyspace, Prefix: rows.Prefix}
	err := i.Opaque(snapshot, &all, func(coord.Position, bool) (bool, error) {
		found = true
		return false, nil
	})
	return found, err
}

// HasMarks reports whether the rows' prefix has marked keys.
func (i *Instant) HasMarks(snapshot pebble.Reader, rows *coord.Rows) (found bool, _ error) {
	marks := coord.Rows{Keyspace: rows.Keyspace, Prefix: rows.Prefix, Fixed: []string{term.Mark}}
	err := i.quiet().Entries(snapshot, &marks, false, 0, func(coord.Position, []byte) (bool, error) {
		found = true
		return false, nil
	})
	return found, err
}

// IsCrowded reports whether a value has too many entries for the index. It parses with a reusable document.
func (i *Instant) IsCrowded(d *term.Document, key string, value []byte) bool {
	return d.EntriesIn([]*coord.Index{&i.index.Index}, key, value)[0].Crowded
}
