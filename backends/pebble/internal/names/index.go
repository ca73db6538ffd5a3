// Package names keeps a storage node's index of the keys by name, so that a listing costs only as much as its result.
//
// An entry changes in the same commit as the key's record:
//
//	namespace | keyspace | NUL | key  ->  token (8 bytes, big-endian) | generation (varint) | head
//
// The head is a copy of the record without its value, and saves a lookup of the record.
// An entry from before release 0.4.0 has only the token, until package backfill has added the head.
//
// An entry may outlive its record, because a damaged range of records is dropped without being read. The node then
// raises the generation, which voids all heads at once, and writes the heads again.
//
// The invariants: a complete index has an entry for every record, and an incomplete index is never read.
// A head of the current generation equals its record.
//
// The command "make test PART=node" tests this package.
package names

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/backfill"
	"github.com/pairdb/coordinator/backends/pebble/internal/gaps"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// Index is the state of the index. Any goroutine may call Complete, Walk and WalkHeads. The other methods belong to the
// goroutine that commits, and take effect with the given batch: a node stops if a commit fails.
type Index struct {
	Entries backfill.Cursor // Entries says which records have an entry.
	Heads   backfill.Cursor // Heads says which records have an entry with a head.

	generation atomic.Uint64
	key        []byte // key is a reusable buffer.
}

// Load reads the state at a start of the node.
func (x *Index) Load(r pebble.Reader) error {
	generation, err := layout.Number(r, layout.HeadGenerationKey)
	x.generation.Store(generation)
	return cmp.Or(err, x.Entries.Load(r, layout.NamedKey), x.Heads.Load(r, layout.HeadsKey))
}

// Save adds the state to a batch.
func (x *Index) Save(b *layout.Batch) {
	x.Entries.Save(b)
	x.Heads.Save(b)
	b.PutNumber(layout.HeadGenerationKey, x.generation.Load())
}

// Complete reports whether Walk may be called.
func (x *Index) Complete() bool { return x.Entries.Complete() }

// LoseEntries makes the index incomplete, because entries are about to be lost. No walk may be running.
func (x *Index) LoseEntries(b *layout.Batch) {
	x.Entries.Restart(b)
	x.Heads.Restart(b)
}

// LoseRecords voids all heads, because a batch removes records without their entries. No walk may be running.
func (x *Index) LoseRecords(b *layout.Batch) {
	x.Heads.Restart(b)
	x.generation.Add(1)
	x.Save(b)
}

// Put sets the entry of a record that a batch writes.
func (x *Index) Put(b *layout.Batch, p *coord.Position, head []byte) {
	x.key = AppendEntry(x.key[:0], p.Keyspace, p.Key)
	keyEnd := len(x.key)
	x.key = binary.BigEndian.AppendUint64(x.key, uint64(p.Token))
	x.key = binary.AppendUvarint(x.key, x.generation.Load())
	x.key = append(x.key, head...)
	b.Put(x.key[:keyEnd], x.key[keyEnd:])
}

// Remove removes the entry of a record that a batch removes.
func (x *Index) Remove(b *layout.Batch, p *coord.Position) {
	x.key = AppendEntry(x.key[:0], p.Keyspace, p.Key)
	b.Remove(x.key)
}

// RemoveRange removes a keyspace's entries from one name up to but not including another. None may have a record.
func (x *Index) RemoveRange(b *layout.Batch, keyspace, start, end string) {
	b.Keep(b.DeleteRange(AppendEntry(nil, keyspace, start), AppendEntry(nil, keyspace, end), nil))
}

// KeyspaceAfter returns the next higher keyspace that has entries, or "".
// It fails with coord.ErrIndexIncomplete unless the index is complete.
func (x *Index) KeyspaceAfter(r pebble.Reader, keyspace string) (string, error) {
	if !x.Complete() {
		return "", coord.ErrIndexIncomplete
	}
	it, err := layout.NewIter(r, above(AppendEntry(nil, keyspace, "")), []byte{layout.Name + 1})
	if err != nil {
		return "", err
	}
	defer it.Close()

	if !it.First() {
		return "", layout.Explain(it.Error())
	}
	next, _, _ := bytes.Cut(it.Key()[1:], []byte{0})
	return string(next), nil
}

// decode returns the position of an entry with the given value, and its head if that has the current generation.
func (x *Index) decode(keyspace, key string, value []byte) (at coord.Position, head []byte, err error) {
	const tokenBytes = 8
	if len(value) < tokenBytes {
		return at, nil, fmt.Errorf("decode an index entry of tenant %q: %w", keyspace, coord.ErrCorrupt)
	}
	at = coord.Position{Token: ring.Token(binary.BigEndian.Uint64(value)), Keyspace: keyspace, Key: key}

	generation, n := binary.Uvarint(value[tokenBytes:])
	if n <= 0 || generation != x.generation.Load() {
		return at, nil, nil
	}
	return at, value[tokenBytes+n:], nil
}

// HasHead reports whether the value of an entry has a head of the current generation.
func (x *Index) HasHead(value []byte) bool {
	_, head, _ := x.decode("", "", value)
	return head != nil
}

// Visitor receives an entry. The head is valid only during the call, and is nil if only the record can tell.
type Visitor func(at coord.Position, head []byte) (more bool, err error)

// AppendEntry appends the Pebble key of a name.
func AppendEntry(dst []byte, keyspace, key string) []byte {
	return append(append(append(append(dst, layout.Name), keyspace...), 0), key...)
}

// Entries returns the Pebble keys of some names.
func Entries(keyspace string, names coord.Interval) gaps.Interval {
	return gaps.Interval{Low: AppendEntry(nil, keyspace, names.Low), High: AppendEntry(nil, keyspace, names.High)}
}

// Of is the inverse of Entries.
func Of(keyspace string, entries gaps.Interval) coord.Interval {
	return coord.Interval{Low: string(nameOf(keyspace, entries.Low)), High: string(nameOf(keyspace, entries.High))}
}

func nameOf(keyspace string, entry []byte) []byte { return entry[len(keyspace)+2:] }

// above returns the lowest Pebble key above all keys with a prefix. The prefix contains a byte below 0xff.
func above(prefix []byte) []byte {
	n := len(prefix)
	for prefix[n-1] == 0xff {
		n--
	}
	return append(prefix[:n-1:n-1], prefix[n-1]+1)
}

// bounds returns the entries that a listing has still to visit.
func bounds(req *coord.ListRequest) gaps.Interval {
	entry := func(key string) []byte { return AppendEntry(nil, req.Keyspace, key) }
	lowers := [][]byte{entry(req.Prefix), entry(req.Start)}
	uppers := [][]byte{above(entry(req.Prefix))}
	if req.End != "" {
		uppers = append(uppers, entry(req.End))
	}
	if req.After != nil && req.Order == coord.ByNameReversed {
		uppers = append(uppers, entry(req.After.Key))
	} else if req.After != nil {
		lowers = append(lowers, append(entry(req.After.Key), 0))
	}
	return gaps.Interval{Low: slices.MaxFunc(lowers, bytes.Compare), High: slices.MinFunc(uppers, bytes.Compare)}
}

// Covered returns the entries that a page of a listing has passed. next is its coord.ScanPage.Next.
func Covered(req *coord.ListRequest, next *coord.Position) gaps.Interval {
	entries := bounds(req)
	switch {
	case next == nil:
	case req.Order == coord.ByNameReversed:
		entries.Low = AppendEntry(nil, req.Keyspace, next.Key)
	default:
		entries.High = AppendEntry(nil, req.Keyspace, next.Key)
	}
	return entries
}

// Walk passes the entries of a listing by name to visit, in order, until visit returns false or fails.
// A prefix that visit adds to req.Skip applies from the next key on.
// Walk fails with coord.ErrIndexIncomplete unless the index is complete.
func (x *Index) Walk(r pebble.Reader, req *coord.ListRequest, visit Visitor) error {
	return x.WalkAround(r, req, nil, visit)
}

// WalkAround is like Walk, but leaves out the entries in some gaps.
func (x *Index) WalkAround(r pebble.Reader, req *coord.ListRequest, around gaps.List, visit Visitor) error {
	if !x.Complete() {
		return coord.ErrIndexIncomplete
	}
	entries := bounds(req)
	if entries.Empty() {
		return nil
	}
	it, err := layout.NewIter(r, entries.Low, entries.High)
	if err != nil {
		return err
	}
	defer it.Close()

	around = around.Within(entries)
	for i := range len(around) + 1 {
		if req.Order == coord.ByNameReversed {
			i = len(around) - i
		}
		part := around.Part(entries, i)
		if part.Empty() {
			continue
		}
		it.SetBounds(part.Low, part.High)
		if more, err := x.walkPart(it, req, visit); err != nil || !more {
			return err
		}
	}
	return nil
}

// walkPart passes the entries within the bounds of an iterator to visit, and reports whether visit wants more.
func (x *Index) walkPart(it *pebble.Iterator, req *coord.ListRequest, visit Visitor) (bool, error) {
	first := it.First
	next := it.NextPrefix // Next would step through every overwritten entry of a hot key that Pebble still holds.
	pass := func(prefix []byte) bool { return it.SeekGE(above(prefix)) }
	if req.Order == coord.ByNameReversed {
		first = it.Last
		next = it.Prev
		pass = it.SeekLT
	}
	var names layout.NameBuffer
	for valid := first(); valid; {
		key := names.Add(nameOf(req.Keyspace, it.Key()))
		if i := slices.IndexFunc(req.Skip, func(prefix string) bool { return strings.HasPrefix(key, prefix) }); i >= 0 {
			valid = pass(AppendEntry(nil, req.Keyspace, req.Skip[i]))
			continue
		}
		at, head, err := x.decode(req.Keyspace, key, it.Value())
		if err != nil {
			return false, err
		}
		more, err := visit(at, head)
		if err != nil || !more {
			return false, err
		}
		valid = next()
	}
	return true, layout.Explain(it.Error())
}

// WalkHeads passes the entries of all keyspaces to visit, by keyspace and then by name, until visit returns false or
// fails. The walk begins at the keyspace and key of from, and omits the entries that have outlived their records.
//
// WalkHeads fails with coord.ErrIndexIncomplete unless all records have heads, also if damage voids them meanwhile.
// If r is a snapshot, the heads must have been complete since it was taken.
func (x *Index) WalkHeads(r pebble.Reader, from coord.Position, visit Visitor) error {
	generation := x.generation.Load()
	if !x.Heads.Complete() {
		return coord.ErrIndexIncomplete
	}
	it, err := layout.NewIter(r, AppendEntry(nil, from.Keyspace, from.Key), []byte{layout.Name + 1})
	if err != nil {
		return err
	}
	defer it.Close()
	if !x.Heads.Complete() { // Damaged entries may have been cut out just before the iterator was opened.
		return coord.ErrIndexIncomplete
	}

	keyspace := from.Keyspace
	for it.First(); it.Valid(); it.NextPrefix() {
		keyspaceBytes, key, _ := bytes.Cut(it.Key()[1:], []byte{0})
		if keyspace != string(keyspaceBytes) { // Neighbours share the string, which saves allocations.
			keyspace = string(keyspaceBytes)
		}
		at, head, err := x.decode(keyspace, string(key), it.Value())
		if err != nil {
			return err
		}
		if x.generation.Load() != generation {
			return coord.ErrIndexIncomplete
		}
		if head == nil {
			continue
		}

		more, err := visit(at, head)
		if err != nil || !more {
			return err
		}
	}
	return layout.Explain(it.Error())
}
