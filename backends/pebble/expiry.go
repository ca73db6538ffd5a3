package pebble

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/coord"
)

// The index of expiries makes the work for expired values proportional to their number. It has
// an entry for each value that expires and is not stripped yet:
//
//	namespace | expiry (8 bytes, big-endian) | token (the same) | keyspace | NUL | key
//
// Its value is what the record counts in the size of its keyspace, as a varint. The commit that
// changes a record does the same with its entry.
//
// Two positions move through the index. The horizon follows the node's wall clock, also backwards:
// values before it do not count in sizes (see tree). Nothing is lost if that clock is wrong.
// Stripping cannot be undone, so it follows later, and only as far as a coordinator says.

const (
	countExpiredEvery = time.Second
	// The committer handles this many entries before it lets waiting calls run.
	countedAtOnce  = 4096
	strippedAtOnce = 1024
)

// expiry is a position in the index.
type expiry struct {
	at  int64 // nanoseconds since 1970, not negative
	key coord.Position
}

func (e expiry) compare(x expiry) int {
	if e.at != x.at {
		return cmp.Compare(e.at, x.at)
	}
	return e.key.Compare(x.key)
}

// behind returns the position behind all values that have expired at a time.
func behind(wall time.Time) expiry { return expiry{at: max(wall.UnixNano()+1, 0)} }

// append appends the stored key.
func (e expiry) append(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(append(dst, nsExpiry), uint64(e.at))
	dst = binary.BigEndian.AppendUint64(dst, uint64(e.key.Token))
	return append(append(append(dst, e.key.Keyspace...), 0), e.key.Key...)
}

func (n *Node) decodeExpiry(stored []byte) (expiry, error) {
	if len(stored) < 9 {
		return expiry{}, fmt.Errorf("decode expiry: %w: %d bytes", coord.ErrCorrupt, len(stored))
	}
	token, keyspace, key, err := splitKey(stored[8:]) // which ignores its first byte
	return expiry{int64(binary.BigEndian.Uint64(stored[1:])), coord.Position{Token: token, Keyspace: n.ids.bytes(keyspace), Key: string(key)}}, err
}

// expiring reports whether a version has an entry.
func expiring(h *coord.Head) bool { return h.Expires != 0 && !h.Stripped }

// setExpiry writes an entry. It uses a buffer, and returns it.
func (b *batch) setExpiry(buffer []byte, e expiry, size int64) []byte {
	buffer = e.append(buffer[:0])
	key := len(buffer)
	buffer = binary.AppendVarint(buffer, size)
	b.set(buffer[:key], buffer[key:])
	return buffer
}

// expiryIndex bounds the entries of the index, so that a node without any has no work, and
// an iterator does not pass over the removed ones again. Only the committer changes it.
type expiryIndex struct {
	first expiry       // no entry is before it, except those whose record cannot be read
	last  atomic.Int64 // no entry expires later; -1 if there never was one
}

func (n *Node) loadExpiries() error {
	n.tree.moveHorizon(behind(n.opts.Wall()), nil)
	n.expiries.last.Store(-1)
	it, err := n.db.NewIter(&pebble.IterOptions{LowerBound: []byte{nsExpiry}, UpperBound: []byte{nsExpiry + 1}})
	if err != nil {
		return fmt.Errorf("read the index of expiries: %w", explain(err))
	}
	defer it.Close()
	if it.Last() || it.Error() != nil { // damage is reported by the work that meets it
		n.expiries.last.Store(math.MaxInt64)
	}
	return nil
}

// indexExpiry makes a batch change the entry of a key.
func (c *committer) indexExpiry(b *batch, before, after *entry) {
	if expiring(&before.head) && !(expiring(&after.head) && after.head.Expires == before.head.Expires) {
		c.key = expiry{before.head.Expires, before.key}.append(c.key[:0])
		b.remove(c.key)
	}
	if !expiring(&after.head) {
		return
	}
	x, e := &c.node.expiries, expiry{after.head.Expires, after.key}
	c.key = b.setExpiry(c.key, e, liveBytes(e.key.Key, &after.head, after.size))
	x.last.Store(max(x.last.Load(), e.at))
	if e.compare(x.first) < 0 {
		x.first = e
	}
}

// countExpired moves the horizon to the wall clock.
func (n *Node) countExpired() {
	to := behind(n.opts.Wall())
	if min(n.tree.currentHorizon().at, to.at) > n.expiries.last.Load() {
		return
	}
	for n.tree.currentHorizon() != to {
		if n.run(context.Background(), 0, func() error { return n.moveHorizon(to) }) != nil {
			return // Pebble's listener reports damage
		}
	}
}

// moveHorizon moves the horizon towards a position. Only the committer calls it.
func (n *Node) moveHorizon(to expiry) error {
	lower, upper, sign := n.tree.currentHorizon(), to, int64(-1)
	first, next := (*pebble.Iterator).First, (*pebble.Iterator).Next
	if to.compare(lower) < 0 { // the clock was set back, and the values count again
		lower, upper, sign = upper, lower, 1
		first, next = (*pebble.Iterator).Last, (*pebble.Iterator).Prev
	}
	it, err := n.db.NewIter(&pebble.IterOptions{LowerBound: lower.append(nil), UpperBound: upper.append(nil)})
	if err != nil {
		return explain(err)
	}
	defer it.Close()
	by, passed := map[string]int64{}, 0
	for valid := first(it); valid; valid = next(it) {
		e, err := n.decodeExpiry(it.Key())
		if err != nil {
			return err
		}
		// The entry at the horizon counts. So a step forward ends before its last entry, and one back includes it.
		if passed++; passed <= countedAtOnce || sign > 0 {
			size, _ := binary.Varint(it.Value())
			by[e.key.Keyspace] += sign * size
		}
		if passed > countedAtOnce {
			to = e
			break
		}
	}
	if err := it.Error(); err != nil {
		return explain(err)
	}
	n.tree.moveHorizon(to, by)
	return nil
}

// DropExpiredValues implements coord.Replica.
func (n *Node) DropExpiredValues(ctx context.Context, before int64) (more bool, err error) {
	if n.expiries.last.Load() < 0 {
		return false, n.Unavailable()
	}
	end, left := expiry{at: min(max(before, 0), behind(n.opts.Wall()).at)}, make(chan bool, 1)
	if err = n.space.shortage(ballastBytes / 4); err == nil { // like a drop, it frees space
		err = n.run(ctx, 0, func() error {
			more, err := n.committer.strip(end)
			left <- more
			if err != nil {
				n.warn(fmt.Errorf("strip expired values: %w", err))
			}
			return n.failure()
		})
	}
	if err != nil {
		return false, fmt.Errorf("strip expired values: %w", err)
	}
	return <-left, nil
}

// strip strips the first values before a position. A record that cannot be read is passed over
// until the next start, so that it does not hold up the others.
func (c *committer) strip(end expiry) (more bool, failure error) {
	n := c.node
	if n.expiries.first.compare(end) >= 0 {
		return false, nil
	}
	it, err := n.db.NewIter(&pebble.IterOptions{LowerBound: n.expiries.first.append(nil), UpperBound: end.append(nil)})
	if err != nil {
		return false, explain(err)
	}
	defer it.Close()
	c.tick()
	for valid, passed := it.First(), 0; valid; valid, passed = it.Next(), passed+1 {
		e, err := n.decodeExpiry(it.Key())
		if more = err == nil && passed >= strippedAtOnce; more {
			end = e
			break
		}
		if err == nil {
			err = c.stageStrip(e)
		}
		failure = cmp.Or(failure, err)
	}
	if err := it.Error(); err != nil {
		end, failure = n.expiries.first, explain(err)
	}
	if n.expiries.first = end; len(c.changes) > 0 {
		c.commit()
	}
	return more, failure
}

// stageStrip adds the stripping of a value to the batch. The record keeps its moment, so its
// age continues, and an incremental backup does not take it for a change.
func (c *committer) stageStrip(e expiry) error {
	n := c.node
	c.key = appendKey(c.key[:0], nsRecord, e.key.Token, e.key.Keyspace, e.key.Key)
	stored, closer, err := n.db.Get(c.key)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil
	} else if err != nil {
		return explain(err)
	}
	defer closer.Close()
	rec, err := decodeRecord(stored, n.ids.bytes)
	if err != nil || !strippable(&rec, e.at) {
		return err
	}
	before := &entry{key: e.key, held: held{head: rec.head, size: rec.size}, changed: n.heldSince(rec.stored)}
	stripped := &entry{key: e.key, held: held{head: rec.head, known: true}, changed: before.changed}
	stripped.head.Stripped = true
	c.changes = append(c.changes, change{before: before, after: stripped, stored: rec.stored})
	return nil
}

// strippable reports whether a record may lose its value, given that everything has expired
// which ends at a time. A locked value gets its entry back when it is unlocked.
func strippable(rec *record, expires int64) bool {
	return expiring(&rec.head) && rec.head.Expires == expires && rec.head.Lock == nil
}

// stageStripped is stage for a stripped version from another replica. If that is the node's
// own value under a higher ballot, the node keeps the value: only DropExpiredValues drops a whole copy.
func (c *committer) stageStripped(ch *change, current *entry, call *coord.Call, wall time.Time) {
	v, value := &call.Version, ch.value
	keep := expiring(&current.head) && current.head.Expires == v.Expires && current.head.Change() == v.Change()
	if keep && ch.after == nil {
		whole := entry{key: current.key}
		keep = c.node.load(&whole, &c.key, maxValueBytes) == nil
		value = whole.value
	}
	if c.stage(ch, current, call, wall); keep {
		ch.after.head.Stripped, ch.after.size, ch.after.known, ch.value = false, len(value), false, value
	}
}
