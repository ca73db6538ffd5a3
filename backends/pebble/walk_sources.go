package pebble

import (
	"cmp"
	"slices"

	"github.com/pairdb/coordinator/backends/pebble/internal/gaps"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/headcodec"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/coord/term"
)

// feed passes the rows of a walk to its visitor: named keys, names, the entries of an index, or its crowded keys.
//
// No source waits for a row to be durable. The report has the commit that is under way, so that can only void the try.
func (n *Node) feed(w *walker, reverse bool) error {
	switch {
	case len(w.rows.Keys) > 0:
		return n.feedNamed(w, reverse)
	case w.Crowded && w.rows.Index != 0:
		return n.feedCrowded(w)
	case w.rows.Index != 0:
		return n.feedEntries(w, reverse)
	}

	list := listingOf(w.rows, reverse)
	skipped := len(list.Skip)
	w.skip = func(folder string) { list.Skip = append(list.Skip[:skipped], folder) }
	around := w.view.nameGaps
	err := n.walkNames(w.view, list, around, w.visit)
	if err != nil || len(around) == 0 {
		return err
	}

	var last *coord.Position
	if !w.out.Ended {
		last = &coord.Position{Key: w.out.Last}
	}
	return n.noteSkipped(w.ctx, list, &coord.ScanPage{Next: last}, around)
}

// listingOf returns the listing of some names.
func listingOf(rows *coord.Rows, reverse bool) *coord.ListRequest {
	list := &coord.ListRequest{
		Keyspace: rows.Keyspace, Prefix: rows.Prefix, Start: rows.Start, End: rows.End,
		Order: coord.ByName, Skip: coord.InternalPrefixes(),
	}
	if reverse {
		list.Order = coord.ByNameReversed
	}
	if !rows.AllDatabases {
		list.Skip = append(list.Skip, keyname.OtherDatabases)
	}
	return list
}

// walkNames passes the names of a view to a visitor, with their heads, and skips some gaps.
func (n *Node) walkNames(v *view, list *coord.ListRequest, around gaps.List, each visitor) error {
	heads := headcodec.Decoder{Intern: n.records.intern, Brief: true}
	var rec record
	var buffer []byte
	return n.names.WalkAround(v.snapshot, list, around, func(at coord.Position, head []byte) (more bool, err error) {
		if head == nil {
			rec, err = n.records.recordIn(v, &at, &buffer)
			rec.head.Clock = nil
		} else if rec, _, err = decodeRecordHead(head, heads); err != nil {
			err = readError(at.Token, at.Keyspace, err)
		}
		if err != nil {
			return false, err
		}
		return each(at, &rec)
	})
}

func (n *Node) feedEntries(w *walker, reverse bool) error {
	heads := headcodec.Decoder{Intern: n.records.intern, Brief: true}
	var rec record
	visit := func(at coord.Position, head []byte) (more bool, err error) {
		if rec, _, err = decodeRecordHead(head, heads); err != nil {
			return false, readError(at.Token, at.Keyspace, err)
		}
		return w.visit(at, &rec)
	}
	return w.view.index.Entries(w.view.snapshot, w.rows, reverse, n.clock.now(), visit)
}

// feedCrowded passes the opaque keys that have no entries. Their names order them by time.
func (n *Node) feedCrowded(w *walker) error {
	v := w.view
	var buffer []byte
	var document term.Document
	return v.index.Opaque(v.snapshot, w.rows, func(at coord.Position, locked bool) (more bool, err error) {
		var rec record
		if key := keyOfItem(at); w.share.Has(at.Token) && !w.stopped {
			if rec, err = n.records.recordIn(v, &key, &buffer); err != nil {
				return false, err
			}
			if rec.value, err = n.records.valueIn(v, &key, &buffer); err != nil {
				return false, err
			}
			rec.head.Clock = nil
			// A key can be opaque for its lock alone, and then has its entries.
			if locked && !(rec.mayBeDocument() && v.index.IsCrowded(&document, key.Key, rec.value)) {
				rec = record{}
			}
		}
		rec.loaded = true
		return w.visit(at, &rec)
	})
}

// feedNamed passes the named keys. An absent one has the zero head.
func (n *Node) feedNamed(w *walker, reverse bool) error {
	keys := slices.DeleteFunc(slices.Clone(w.rows.Keys), func(key coord.Position) bool {
		return !w.rows.Bounds(key.Key) || !w.share.Has(key.Token)
	})
	if reverse {
		slices.Reverse(keys)
	}

	found := make([]waitingRow, min(len(keys), keysAtOnce))
	for some := range slices.Chunk(keys, keysAtOnce) {
		var missed []*waitingRow
		for i, key := range some {
			key.Keyspace = w.view.keyspace
			e := entry{key: key}
			cached := n.records.cachedIn(w.view, &e)
			found[i] = waitingRow{at: key, rec: record{storedVersion: e.storedVersion}}
			if !cached {
				found[i].err = errNotRead
				missed = append(missed, &found[i])
			}
		}
		readConcurrently(len(missed), func(i int, buffer *[]byte) {
			row := missed[i]
			row.rec, row.err = n.records.recordIn(w.view, &row.at, buffer)
		})

		for i := range some {
			row := &found[i]
			if row.err != nil {
				return row.err
			}
			if more, err := w.visit(row.at, &row.rec); err != nil || !more {
				return cmp.Or(err, w.ctx.Err())
			}
		}
	}
	return nil
}
