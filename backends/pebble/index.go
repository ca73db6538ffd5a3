package pebble

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// maxSequentialSkip is how many consecutive records of other keyspaces a walk reads before using the index.
const maxSequentialSkip = 8

// visitKeyspace is like visit, but uses the index to skip long runs of records of other keyspaces.
// The work is proportional to the size of the keyspace. The keyspace "" means all keyspaces.
func (s *records) visitKeyspace(ctx context.Context, records *pebble.Iterator, keyspace string, first, end []byte, each visitor) error {
	if keyspace == "" || s.unindexed.Load() {
		return s.visit(ctx, records, first, end, each)
	}
	lower, upper := layout.AppendIndexPrefix(nil, keyspace), layout.AppendIndexPrefix(nil, keyspace)
	upper[len(upper)-1]++
	// A clone sees the same state of the database.
	index, err := records.Clone(pebble.CloneOptions{IterOptions: &pebble.IterOptions{LowerBound: lower, UpperBound: upper}})
	if err != nil {
		return layout.Explain(err)
	}
	defer index.Close()
	for ctx.Err() == nil {
		var last coord.Position
		skipped := 0
		err := s.visit(ctx, records, first, end, func(at coord.Position, rec *record) (bool, error) {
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
	start := layout.AppendIndexKey(nil, &coord.Position{Token: after.Token, Keyspace: keyspace})
	for valid := index.SeekGE(start); valid; valid = index.Next() {
		entry := index.Key()
		if len(entry) < len(start) {
			return nil, fmt.Errorf("decode index entry: %w: %d bytes", coord.ErrCorrupt, len(entry))
		}
		token, key := binary.BigEndian.Uint64(entry[len(start)-8:]), entry[len(start):]
		if p := (coord.Position{Token: ring.Token(token), Keyspace: keyspace, Key: string(key)}); p.Compare(after) > 0 {
			return layout.AppendKey(nil, layout.Record, p.Token, p.Keyspace, p.Key), nil
		}
	}
	return nil, layout.Explain(index.Error())
}

// reindexPage is how many entries one commit of reindex writes.
const reindexPage = 4096

// reindex restores the next page of entries in the keyspace and expiry indexes. reindex runs on the committer.
func (n *Node) reindex() error {
	if err := n.space.Check(); err != nil {
		return err
	}
	records, err := n.db.NewIter(layout.Bounds(layout.Record))
	if err != nil {
		return layout.Explain(err)
	}
	defer records.Close()
	b := n.db.newBatch()
	defer b.Close()
	for records.SeekGE(n.records.reindexFrom); records.Valid() && b.Count() < reindexPage; records.Next() {
		token, keyspace, key, err := layout.SplitKey(records.Key())
		if err != nil {
			return err
		}
		at := coord.Position{Token: token, Keyspace: string(keyspace), Key: string(key)}
		b.Put(layout.AppendIndexKey(nil, &at), nil)
		if rec, err := decodeRecord(records.Value(), n.records.ids.bytes); err == nil {
			n.expiries.Update(b, &at, &coord.Head{}, &rec.head, rec.size)
		}
	}
	if err := records.Error(); err != nil {
		return layout.Explain(err)
	}
	if records.Valid() {
		n.records.reindexFrom = bytes.Clone(records.Key())
		return n.db.commit(b)
	}
	b.Remove([]byte(layout.UnindexedKey))
	if err := n.db.commit(b); err != nil {
		return err
	}
	n.running.Go(n.countTree) // Values may have expired while the index lacked their entries.
	n.content.Lock()          // A scan may still hold an iterator from before the commit.
	defer n.content.Unlock()
	n.records.unindexed.Store(false)
	return nil
}
