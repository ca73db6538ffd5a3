package pebble

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// maxSumsWork is the number of read records and returned sums after which an answer begins no
// further span.
const maxSumsWork = 64 << 10

// sumTable adds up the keys of a span by keyspace.
type sumTable struct {
	only string // keyspace; empty: all
	sums map[string]coord.KeyspaceChecksum
	read int // records, of all spans
}

func (t *sumTable) add(keyspace string, keys int64, sum uint64) {
	if t.only == "" || keyspace == t.only {
		s := t.sums[keyspace]
		t.sums[keyspace] = coord.KeyspaceChecksum{Keyspace: keyspace, Keys: s.Keys + keys, Checksum: s.Checksum ^ sum}
	}
}

// addRecord adds a record, for Node.visit.
func (t *sumTable) addRecord(at coord.Position, rec *record) (more bool, err error) {
	t.read++
	t.add(at.Keyspace, 1, coord.VersionChecksum(at.Key, &rec.head))
	return true, nil
}

// take returns the sums, sorted, and empties the table.
func (t *sumTable) take() coord.SpanChecksums {
	sums := make(coord.SpanChecksums, 0, len(t.sums))
	for _, s := range t.sums {
		if s.Keys != 0 {
			sums = append(sums, s)
		}
	}
	clear(t.sums)
	slices.SortFunc(sums, func(a, b coord.KeyspaceChecksum) int { return strings.Compare(a.Keyspace, b.Keyspace) })
	return sums
}

// Checksums implements coord.Replica. The hash tree has the sums of whole leaves. The ends of
// each span are read from the database, and everything until the tree is complete.
func (n *Node) Checksums(ctx context.Context, req coord.ChecksumRequest) ([]coord.SpanChecksums, error) {
	if len(req.Spans) > coord.MaxChecksumSpans {
		return nil, fmt.Errorf("%w: sums of %d spans, at most %d are accepted", coord.ErrReplicaRejected, len(req.Spans), coord.MaxChecksumSpans)
	}
	end, err := n.beginScan(ctx, req.Epoch, 0)
	if err != nil {
		return nil, fmt.Errorf("sums: %w", err)
	}
	defer end()
	// All spans share one iterator. Each would read its block again, which may be large.
	it, err := n.db.NewIter(&pebble.IterOptions{LowerBound: []byte{nsRecord}, UpperBound: []byte{nsRecord + 1}})
	if err != nil {
		return nil, fmt.Errorf("%w: sums: %w", coord.ErrReplicaUnavailable, explain(err))
	}
	defer it.Close()
	table := sumTable{only: req.Keyspace, sums: make(map[string]coord.KeyspaceChecksum)}
	all, total := make([]coord.SpanChecksums, len(req.Spans)), 0
	for i, span := range req.Spans {
		if span.First > span.Last {
			return nil, fmt.Errorf("%w: sums: span %d ends before it begins", coord.ErrReplicaRejected, i)
		}
		for _, part := range n.tree.sums(span, &table) {
			if err = ctx.Err(); err == nil {
				first, end := recordsOf(part, nil)
				err = n.visitKeyspace(ctx, it, req.Keyspace, first, end, table.addRecord)
			}
			if err != nil {
				return nil, fmt.Errorf("%w: sums: %w", coord.ErrReplicaUnavailable, err)
			}
		}
		all[i] = table.take()
		if total += len(all[i]); total+table.read >= maxSumsWork {
			all = all[:i+1]
			break
		}
	}
	return all, n.epoch.check(req.Epoch)
}

// countTree completes the hash tree from a snapshot, in the background.
func (n *Node) countTree() {
	var snapshot *pebble.Snapshot
	var counted *tree
	if n.run(context.Background(), 0, func() error {
		snapshot, counted = n.db.NewSnapshot(), n.tree.begin(time.Duration(n.cache.committed.Load()))
		return nil
	}) != nil {
		return // the node was closed
	}
	defer snapshot.Close()
	errStopped := errors.New("the node was closed")
	visits := 0
	err := n.walk(context.Background(), snapshot, "", ring.Everything(), nil, func(at coord.Position, rec *record) (bool, error) {
		counted.add(at.Token, at.Keyspace, 1, coord.VersionChecksum(at.Key, &rec.head))
		counted.bytes += keyBytes(at.Keyspace, at.Key, rec.size)
		counted.resize(at.Keyspace, liveBytes(at.Key, &rec.head, rec.size))
		if visits++; visits%checkEvery != 0 {
			return true, nil
		}
		select {
		case <-n.stop:
			return false, errStopped
		case <-time.After(time.Millisecond): // leave the processor to calls
		}
		return true, nil
	})
	if err == nil {
		n.tree.complete(counted)
	} else if !errors.Is(err, errStopped) {
		n.warn(fmt.Errorf("count the hash tree: %w", err))
	}
}
