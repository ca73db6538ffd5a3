// Package expiry indexes the values of a storage node by expiry time, so that the work for expired values is
// proportional to their number.
//
// The index has an entry for each value that expires and has not been dropped yet:
//
//	namespace | expiry (8 bytes, big-endian) | token (8 bytes, big-endian) | keyspace | NUL | key
//
// The value of an entry is the LiveBytes of the record, as a varint. A record and the entry change in one commit.
//
// Two positions move through the index. The cutoff follows the node's wall clock, also backwards, and values
// before the cutoff do not count as live in the sizes of keyspaces. A wrong clock therefore loses nothing.
// Dropping a value cannot be undone, so Drain follows later, and only as far as a coordinator says.
// A Reporter has a third position, for watches.
package expiry

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
)

// One call of Move or Visit handles a limited number of entries, so that waiting writes can run in between.
const (
	MovedAtOnce   = 4096
	DrainedAtOnce = 1024
)

// Position is a place in the index of values by expiry time: an expiry time and a key.
type Position struct {
	At  int64 // The expiry time is in Unix nanoseconds, and is not negative.
	Key coord.Position
}

// After returns the first position after all values that have expired at a time.
func After(wall time.Time) Position { return Position{At: max(wall.UnixNano()+1, 0)} }

// Compare orders positions like their keys in Pebble: by expiry time first.
func (p Position) Compare(q Position) int {
	return cmp.Or(cmp.Compare(p.At, q.At), p.Key.Compare(q.Key))
}

// Append appends the Pebble key of the index entry at this position.
func (p Position) Append(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(append(dst, layout.Expiry), uint64(p.At))
	dst = binary.BigEndian.AppendUint64(dst, uint64(p.Key.Token))
	return append(append(append(dst, p.Key.Keyspace...), 0), p.Key.Key...)
}

func decode(stored []byte) (Position, error) {
	if len(stored) < 9 {
		return Position{}, fmt.Errorf("decode expiry: %w: %d bytes", coord.ErrCorrupt, len(stored))
	}
	token, keyspace, key, err := layout.SplitKey(stored[8:]) // SplitKey ignores the first byte.
	return Position{
		int64(binary.BigEndian.Uint64(stored[1:])),
		coord.Position{Token: token, Keyspace: string(keyspace), Key: string(key)},
	}, err
}

// Indexed reports whether a version belongs in the expiry index: the value expires, and has not been dropped yet.
func Indexed(h *coord.Head) bool { return h.Expires != 0 && !h.Stripped }

// LiveBytes returns what an unexpired version with a value of the given size adds to the size of the keyspace.
func LiveBytes(key string, h *coord.Head, value int) int64 {
	if h.Tombstone || h.Stripped || !h.Exists() || coord.IsInternalKey(key) {
		return 0
	}
	return int64(len(key) + value)
}

// Usage returns what a version with a value of the given size adds to the size of its keyspace. expired
// says whether the node already counts the value as expired, and is ignored for internal keys such as leases.
func Usage(key string, h *coord.Head, value int, expired bool) coord.Usage {
	head := int64(coord.HeadBytes + len(key))
	whole := head + int64(value)
	switch live := LiveBytes(key, h, value); {
	case live > 0:
		return valueUsage(key, live, expired)
	case !h.Exists():
		return coord.Usage{}
	case coord.IsStampedKey(key):
		return coord.Usage{Transient: whole, Stamped: whole}
	case coord.IsLeaseKey(key) && !h.HasValue():
		return coord.Usage{Tombstones: head, EndedLeases: head}
	case h.Tombstone || h.Stripped:
		return coord.Usage{Tombstones: head}
	case coord.IsLeaseKey(key):
		return coord.Usage{LeasesAndReceipts: whole, Leases: whole}
	case h.Type == coord.ReceiptType:
		return coord.Usage{LeasesAndReceipts: whole}
	}
	return coord.Usage{Transient: whole}
}

// valueUsage returns what a client's value adds to the size of its keyspace, given the result of LiveBytes (live).
func valueUsage(key string, live int64, expired bool) coord.Usage {
	if expired {
		return coord.Usage{Tombstones: int64(coord.HeadBytes + len(key)), Transient: live - int64(len(key))}
	}
	return coord.Usage{Live: live}
}

// Index is the expiry index of one node. Last may be called from any goroutine. Only the node's one writing
// goroutine may call the other methods.
type Index struct {
	db *pebble.DB
	// first is the entry at which dropping expired values (Drain) continues, to skip the deleted entries.
	first  Position
	last   atomic.Int64
	buffer []byte
	// earliest is a lower bound for the expiry times of all entries, so that HasBefore passes deleted ones only once.
	earliest int64
}

// Open returns the index in a database.
func Open(db *pebble.DB) (*Index, error) {
	it, err := db.NewIter(layout.Bounds(layout.Expiry))
	if err != nil {
		return nil, fmt.Errorf("read the index of expiries: %w", layout.Explain(err))
	}
	defer it.Close()
	x := &Index{db: db}
	x.last.Store(-1)
	if it.Last() || it.Error() != nil { // A damaged block is reported later, by Move or Drain.
		x.last.Store(math.MaxInt64)
	}
	return x, nil
}

// Last returns an upper bound for the expiry times of all entries, or -1 if the index has been empty since Open.
func (x *Index) Last() int64 { return x.last.Load() }

// Update makes a batch replace the index entry of a key whose version changes. size is the length of the
// new value. The index may keep the strings of the key.
func (x *Index) Update(b *layout.Batch, key *coord.Position, before, after *coord.Head, size int) {
	if Indexed(before) && !(Indexed(after) && after.Expires == before.Expires) {
		x.buffer = Position{before.Expires, *key}.Append(x.buffer[:0])
		b.Remove(x.buffer)
	}
	if !Indexed(after) {
		return
	}
	p := Position{after.Expires, *key}
	x.buffer = p.Append(x.buffer[:0])
	keyEnd := len(x.buffer)
	x.buffer = binary.AppendVarint(x.buffer, LiveBytes(key.Key, after, size))
	b.Put(x.buffer[:keyEnd], x.buffer[keyEnd:])
	x.last.Store(max(x.last.Load(), p.At))
	x.earliest = min(x.earliest, p.At)
	if p.Compare(x.first) < 0 {
		x.first = p
	}
}

// Move advances, or sets back, the boundary between expired and live values, by a limited number of entries. Move
// returns the position reached, and how the usage of each keyspace changes.
func (x *Index) Move(from, to Position) (reached Position, growth map[string]coord.Usage, err error) {
	lower := from
	upper := to
	sign := int64(-1)
	first := (*pebble.Iterator).First
	next := (*pebble.Iterator).Next
	if to.Compare(from) < 0 { // The clock was set back, so values that had expired count as live again.
		lower = to
		upper = from
		sign = 1
		first = (*pebble.Iterator).Last
		next = (*pebble.Iterator).Prev
	}
	it, err := layout.NewIter(x.db, lower.Append(nil), upper.Append(nil))
	if err != nil {
		return from, nil, err
	}
	defer it.Close()
	growth = map[string]coord.Usage{}
	for valid, passed := first(it), 1; valid; valid, passed = next(it), passed+1 {
		p, err := decode(it.Key())
		if err != nil {
			return from, nil, err
		}
		// The entry at which a partial move stops must count as live: a move forward skips it, and a move back adds it.
		if live, _ := binary.Varint(it.Value()); live > 0 && (passed <= MovedAtOnce || sign > 0) {
			sum := growth[p.Key.Keyspace]
			sum.Add(valueUsage(p.Key.Key, live, false), sign)
			sum.Add(valueUsage(p.Key.Key, live, true), -sign)
			growth[p.Key.Keyspace] = sum
		}
		if passed > MovedAtOnce {
			return p, growth, nil
		}
	}
	return to, growth, layout.Explain(it.Error())
}

// Drain is Visit for the entries whose values have not been dropped yet. An entry for which drop fails is skipped
// until the next Open.
func (x *Index) Drain(end Position, drop func(Position) error) (more bool, failure error) {
	return x.Visit(&x.first, end, drop)
}

// HasBefore reports whether a value that has expired before a time is not dropped yet, even one that Drain has skipped.
func (x *Index) HasBefore(at int64) (bool, error) {
	if at <= x.earliest {
		return false, nil
	}
	it, err := layout.NewIter(x.db, Position{At: x.earliest}.Append(nil), Position{At: at}.Append(nil))
	if err != nil {
		return false, err
	}
	defer it.Close()

	if it.First() {
		first, err := decode(it.Key())
		x.earliest = first.At
		return true, err
	}
	if err := it.Error(); err != nil {
		return false, layout.Explain(err)
	}
	x.earliest = at
	return false, nil
}

// ErrEnough is how the callback of Visit leaves its entry, and all further ones, to the next call.
var ErrEnough = errors.New("enough entries were visited")

// Visit passes the next entries from a cursor up to end to the callback, advances the cursor, and reports whether
// more entries are left. Visit returns the callback's first error, but continues.
func (x *Index) Visit(cursor *Position, end Position, visit func(Position) error) (more bool, failure error) {
	if cursor.Compare(end) >= 0 {
		return false, nil
	}
	it, err := layout.NewIter(x.db, cursor.Append(nil), end.Append(nil))
	if err != nil {
		return false, err
	}
	defer it.Close()
	for valid, passed := it.First(), 0; valid; valid, passed = it.Next(), passed+1 {
		p, err := decode(it.Key())
		if err == nil && passed >= DrainedAtOnce {
			err = ErrEnough
		}
		if err == nil {
			err = visit(p)
		}
		more = errors.Is(err, ErrEnough)
		if more {
			end = p
			break
		}
		failure = cmp.Or(failure, err)
	}
	if err := it.Error(); err != nil {
		return more, layout.Explain(err)
	}
	*cursor = end
	return more, failure
}

// Walk passes the entries from a position on to visit, or those before it, the latest first. It stops when visit
// returns false or fails. Any goroutine may call it.
func Walk(r pebble.Reader, from Position, backwards bool, visit func(Position) (more bool, err error)) error {
	it, err := r.NewIter(layout.Bounds(layout.Expiry))
	if err != nil {
		return layout.Explain(err)
	}
	defer it.Close()

	first, next := it.SeekGE, it.Next
	if backwards {
		first, next = it.SeekLT, it.Prev
	}
	for valid := first(from.Append(nil)); valid; valid = next() {
		p, err := decode(it.Key())
		if err != nil {
			return err
		}
		if more, err := visit(p); err != nil || !more {
			return err
		}
	}
	return layout.Explain(it.Error())
}
