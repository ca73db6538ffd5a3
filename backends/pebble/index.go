package pebble

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// Records are ordered by token, so those of all keyspaces are mixed. The index orders
// them by keyspace. It has an entry without a value for each record:
//
//	namespace | keyspace | NUL | token (8 bytes, big-endian) | key
//
// The commit that creates or removes a record does the same with its entry. A new version
// of an existing key leaves the index alone.

// appendIndexPrefix appends the bytes that all index entries of a keyspace begin with.
func appendIndexPrefix(dst []byte, keyspace string) []byte {
	return append(append(append(dst, nsIndex), keyspace...), 0)
}

// appendIndexKey appends the stored key of an index entry.
func appendIndexKey(dst []byte, p *coord.Position) []byte {
	return append(binary.BigEndian.AppendUint64(appendIndexPrefix(dst, p.Keyspace), uint64(p.Token)), p.Key...)
}

// maxSequentialSkip is how many records of other keyspaces in a row a walk reads before it
// asks the index where to continue.
const maxSequentialSkip = 8

// visitKeyspace is like visit, but skips long runs of records of other keyspaces. Its work is
// proportional to the size of the keyspace. An empty keyspace means all of them.
func (n *Node) visitKeyspace(ctx context.Context, records *pebble.Iterator, keyspace string, first, end []byte, each visitor) error {
	if keyspace == "" || n.unindexed.Load() {
		return n.visit(ctx, records, first, end, each)
	}
	lower, upper := appendIndexPrefix(nil, keyspace), appendIndexPrefix(nil, keyspace)
	upper[len(upper)-1]++
	// A clone sees the same state of the database.
	index, err := records.Clone(pebble.CloneOptions{IterOptions: &pebble.IterOptions{LowerBound: lower, UpperBound: upper}})
	if err != nil {
		return explain(err)
	}
	defer index.Close()
	for ctx.Err() == nil {
		var last coord.Position
		skipped := 0
		err := n.visit(ctx, records, first, end, func(at coord.Position, rec *record) (bool, error) {
			if more, err := each(at, rec); err != nil || !more {
				return false, err
			}
			if last, skipped = at, skipped+1; at.Keyspace == keyspace {
				skipped = 0
			}
			return skipped < maxSequentialSkip, nil
		})
		if err != nil || skipped < maxSequentialSkip {
			return err
		}
		if first, err = nextRecord(index, keyspace, last); first == nil || bytes.Compare(first, end) >= 0 {
			return err
		}
	}
	return ctx.Err()
}

// nextRecord returns the stored key of a keyspace's first record after a position, or nil.
// The iterator is bounded by the index entries of the keyspace.
func nextRecord(index *pebble.Iterator, keyspace string, after coord.Position) ([]byte, error) {
	start := appendIndexKey(nil, &coord.Position{Token: after.Token, Keyspace: keyspace})
	for valid := index.SeekGE(start); valid; valid = index.Next() {
		entry := index.Key()
		if len(entry) < len(start) {
			return nil, fmt.Errorf("decode index entry: %w: %d bytes", coord.ErrCorrupt, len(entry))
		}
		token, key := binary.BigEndian.Uint64(entry[len(start)-8:]), entry[len(start):]
		if p := (coord.Position{Token: ring.Token(token), Keyspace: keyspace, Key: string(key)}); p.Compare(after) > 0 {
			return appendKey(nil, nsRecord, p.Token, p.Keyspace, p.Key), nil
		}
	}
	return nil, explain(index.Error())
}

// reindexPage is how many entries one commit of reindex writes.
const reindexPage = 4096

// reindex adds the next entries to the indexes, after they have lost some. Only the committer calls it.
func (n *Node) reindex() error {
	if err := n.space.rejection(); err != nil {
		return err
	}
	records, err := n.db.NewIter(&pebble.IterOptions{LowerBound: []byte{nsRecord}, UpperBound: []byte{nsRecord + 1}})
	if err != nil {
		return explain(err)
	}
	defer records.Close()
	b := n.newBatch()
	defer b.Close()
	for records.SeekGE(n.indexed); records.Valid() && b.Count() < reindexPage; records.Next() {
		token, keyspace, key, err := splitKey(records.Key())
		if err != nil {
			return err
		}
		at := coord.Position{Token: token, Keyspace: string(keyspace), Key: string(key)}
		b.set(appendIndexKey(nil, &at), nil)
		if rec, err := decodeRecord(records.Value(), n.ids.bytes); err == nil && expiring(&rec.head) {
			b.setExpiry(nil, expiry{rec.head.Expires, at}, liveBytes(at.Key, &rec.head, rec.size))
			n.expiries.first = expiry{}
			n.expiries.last.Store(max(n.expiries.last.Load(), rec.head.Expires))
		}
	}
	if err := records.Error(); err != nil {
		return explain(err)
	}
	if records.Valid() {
		n.indexed = bytes.Clone(records.Key())
		return b.commit()
	}
	b.remove([]byte(unindexedKey))
	if err := b.commit(); err != nil {
		return err
	}
	n.running.Go(n.countTree) // values without an entry may have expired
	n.content.Lock()          // a scan may hold an iterator from before the commit
	defer n.content.Unlock()
	n.unindexed.Store(false)
	return nil
}
