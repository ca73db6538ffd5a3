package secondary

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"slices"
	"sort"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/gaps"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/term"
	"github.com/pairdb/coordinator/ring"
)

// maxNewGaps limits the gaps that one reader adds, because commits wait meanwhile.
const maxNewGaps = 64

// Reader serves one request. It sees the opaque keys and the entries of one instant, so that no key slips through.
type Reader struct {
	set    *Set
	req    *coord.IndexRequest
	prefix []byte // All rows of the request begin with prefix.
	// skipsOpaque is set if all opaque keys are locked ones, which the request does not need.
	skipsOpaque bool

	iterators []*pebble.Iterator // All but the first are its clones.
	names     layout.NameBuffer
	gaps      gaps.List
	since     *additions
	empty     []emptyPlace
}

// Open returns a Reader, which the caller must close. It fails with coord.ErrIndexIncomplete unless the index is
// defined, and built for the request's keyspace.
func (s *Set) Open(db pebble.Reader, req *coord.IndexRequest) (*Reader, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	x := s.find(req.Index)
	if x == nil || !x.built.finished(req.Keyspace) {
		return nil, coord.ErrIndexIncomplete
	}

	it, err := db.NewIter(nil)
	if err != nil {
		return nil, layout.Explain(err)
	}
	return &Reader{
		set: s, req: req, prefix: x.appendPrefix(make([]byte, 0, 64), req.Keyspace, req.Prefix),
		iterators: []*pebble.Iterator{it}, gaps: s.gaps.Of(req.Keyspace), since: s.latest,
		// Without an array, only the build calls a key crowded, for a damaged record. So the count is up to date.
		skipsOpaque: req.SkipsLocks && x.progress.Crowded == 0,
	}, nil
}

// Close ends the reader, and keeps the gaps that it has found. now is the node's running time.
func (r *Reader) Close(now time.Duration) {
	for _, it := range r.iterators {
		_ = it.Close() // The walks have returned any error.
	}
	if len(r.empty) > 0 && r.since != nil {
		r.set.addGaps(r.req.Keyspace, r.empty, r.since, now)
	}
}

// OpaqueKeys gives a page up to coord.MaxOpaqueKeys opaque keys of the request's prefix. The marks follow those rows,
// so the same walk shows whether there are any.
func (r *Reader) OpaqueKeys(page *coord.ScanPage) error {
	if r.skipsOpaque {
		return nil
	}
	w := r.newWalk(r.iterators[0], "", term.WithPrefix(opaqueTerm), false)
	for w.next(); w.valid; w.next() {
		page.HasMarks = bytes.HasPrefix(w.name(), []byte(term.Mark))
		page.MoreOpaque = !page.HasMarks && len(page.Opaque) == coord.MaxOpaqueKeys
		if page.HasMarks || page.MoreOpaque {
			return nil
		}
		at, locked := w.row()
		timestamp := int64(binary.BigEndian.Uint64(w.name()[len(opaqueTerm):]))
		at.Key = coord.KeyOfEntry(at.Key)
		page.Opaque = append(page.Opaque, coord.OpaqueKey{Position: at, Locked: locked[0] != 0, Timestamp: timestamp})
	}
	return w.err
}

// Entries passes the request's entries to visit, in order, until visit returns false or fails.
// A head is valid only during the call.
func (r *Reader) Entries(visit func(entry coord.Position, head []byte) (more bool, err error)) error {
	walks, err := r.beginWalks()
	if err != nil {
		return err
	}
	if len(walks) == 1 {
		return walks[0].each(visit)
	}
	var queue mergeQueue
	for _, w := range walks {
		if err := queue.advance(w); err != nil {
			return err
		}
	}

	for len(queue) > 0 {
		entry, head := queue.first().row()
		if more, err := visit(entry, head); err != nil || !more {
			return err
		}
		// A key whose array has several of the alternatives has the same name in each of their walks.
		for len(queue) > 0 && string(queue.first().name()) == entry.Key {
			if err := queue.advance(queue.pop()); err != nil {
				return err
			}
		}
	}
	return nil
}

// each is Reader.Entries for a walk that needs no merging.
func (w *walk) each(visit func(entry coord.Position, head []byte) (more bool, err error)) error {
	for w.next(); w.valid && w.err == nil; w.next() {
		if more, err := visit(w.row()); err != nil || !more {
			return err
		}
	}
	return w.err
}

// mergeQueue has the walks that are at a row, sorted so that the next row is that of the last walk.
type mergeQueue []*walk

func (q mergeQueue) first() *walk { return q[len(q)-1] }

func (q *mergeQueue) pop() *walk {
	w := q.first()
	*q = (*q)[:len(*q)-1]
	return w
}

// advance moves a walk to its next row, and queues it if there is one.
func (q *mergeQueue) advance(w *walk) error {
	w.next()
	if w.valid {
		at := sort.Search(len(*q), func(i int) bool { return (*q)[i].precedes(w) })
		*q = slices.Insert(*q, at, w)
	}
	return w.err
}

// beginWalks returns a walk for each alternative, before its first entry.
func (r *Reader) beginWalks() (walks []*walk, err error) {
	req := r.req
	reverse := req.Order == coord.ByNameReversed
	names := coord.Interval{Low: req.Start, High: cmp.Or(req.End, term.All().High)}
	if req.After != nil && reverse {
		names.High = min(names.High, req.After.Key)
	} else if req.After != nil {
		names.Low = max(names.Low, req.After.Key+"\x00")
	}

	for i, fixed := range req.Fixed {
		if i > 0 {
			clone, err := r.iterators[0].Clone(pebble.CloneOptions{})
			if err != nil {
				return nil, layout.Explain(err)
			}
			r.iterators = append(r.iterators, clone)
		}
		if fixed == "" {
			names.Low = max(names.Low, term.All().Low) // The rows of opaque keys and the marks lie below.
		}
		walks = append(walks, r.newWalk(r.iterators[i], fixed, names, reverse))
	}
	return walks, nil
}

// walk visits the rows of an interval. It goes around the known gaps, and finds new ones.
type walk struct {
	reader  *Reader
	it      *pebble.Iterator
	rows    gaps.Interval
	omitted int // omitted is the length of a row's part before its name.
	reverse bool

	around gaps.List
	parts  int    // parts counts the intervals between the gaps that the walk has entered.
	last   []byte // last is the previous row, or is empty before the first.
	steps  int    // steps is how far Pebble had stepped at that row.

	valid bool // valid is set while the iterator is at a row.
	err   error
}

func (r *Reader) newWalk(it *pebble.Iterator, fixed string, names coord.Interval, reverse bool) *walk {
	rows := gaps.Interval{
		Low:  slices.Concat(r.prefix, []byte(fixed), []byte(names.Low)),
		High: slices.Concat(r.prefix, []byte(fixed), []byte(names.High)),
	}
	w := &walk{reader: r, it: it, rows: rows, omitted: len(r.prefix) + len(fixed), reverse: reverse, steps: stepsOf(it)}
	if !rows.Empty() {
		w.around = r.gaps.Within(rows)
	}
	return w
}

// stepsOf returns how many of Pebble's keys an iterator has passed, including the deleted ones.
func stepsOf(it *pebble.Iterator) int { return int(it.Stats().InternalStats.PointCount) }

func (w *walk) name() []byte { return w.it.Key()[w.omitted:] }

func (w *walk) precedes(other *walk) bool {
	return (bytes.Compare(w.name(), other.name()) < 0) != w.reverse
}

// row returns the position of the current row, and what follows its token.
func (w *walk) row() (coord.Position, []byte) {
	value := w.it.Value()
	token := ring.Token(binary.BigEndian.Uint64(value))
	name := w.reader.names.Add(w.name())
	return coord.Position{Token: token, Keyspace: w.reader.req.Keyspace, Key: name}, value[tokenBytes:]
}

// next moves to the first or the following row.
func (w *walk) next() {
	entered := max(w.parts, 1)
	if w.valid {
		w.step()
	}
	for !w.valid && w.parts <= len(w.around) && w.it.Error() == nil {
		w.enterPart()
	}

	// A damaged block also ends an iterator, and must pass neither for the end of the rows, nor for a gap.
	if w.valid && len(w.it.Value()) <= tokenBytes {
		w.valid = false
		w.err = errMalformed
	}
	if err := w.it.Error(); err != nil {
		w.err = layout.Explain(err)
	}
	if w.err == nil {
		w.noteEmpty(w.parts - entered)
	}
}

func (w *walk) step() {
	w.last = append(w.last[:0], w.it.Key()...)
	if w.reverse {
		w.valid = w.it.Prev()
	} else {
		w.valid = w.it.NextPrefix() // Next would step through every overwritten entry of a hot key.
	}
}

// enterPart seeks the first row before the next gap.
func (w *walk) enterPart() {
	i := w.parts
	if w.reverse {
		i = len(w.around) - i
	}
	w.parts++
	part := w.around.Part(w.rows, i)
	if part.Empty() {
		return
	}

	w.it.SetBounds(part.Low, part.High)
	if w.reverse {
		w.valid = w.it.Last()
	} else {
		w.valid = w.it.First()
	}
}

// noteEmpty keeps the place since the previous row, if that has cost many steps, or has had several gaps.
func (w *walk) noteEmpty(passedGaps int) {
	steps := stepsOf(w.it) - w.steps
	w.steps += steps
	if (steps < minGapSteps && passedGaps < 2) || len(w.reader.empty) == maxNewGaps {
		return
	}

	var current []byte
	if w.valid {
		current = w.it.Key()
	}
	below, above := w.last, current
	if w.reverse {
		below, above = above, below
	}
	place := w.rows
	if len(below) > 0 {
		place.Low = append(bytes.Clone(below), 0)
	}
	if len(above) > 0 {
		place.High = bytes.Clone(above)
	}
	// The steps may also have passed the overwritten entries of a hot key, against which no gap helps.
	if !place.Empty() && !w.around.Covers(place) {
		w.reader.empty = append(w.reader.empty, emptyPlace{place, steps})
	}
}
