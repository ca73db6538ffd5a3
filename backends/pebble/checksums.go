package pebble

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/resident"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// maxChecksumWork is the number of read records and returned checksums after which a response
// begins no further span.
const maxChecksumWork = 64 << 10

// checksumTable adds up the keys of a span by keyspace.
type checksumTable struct {
	only      string // keyspace; empty: all
	checksums map[string]coord.KeyspaceChecksum
	read      int // records, of all spans
}

func (t *checksumTable) add(keyspace string, keys int64, sum uint64) {
	if t.only == "" || keyspace == t.only {
		s := t.checksums[keyspace]
		t.checksums[keyspace] = coord.KeyspaceChecksum{Keyspace: keyspace, Keys: s.Keys + keys, Checksum: s.Checksum ^ sum}
	}
}

// addRecord adds a record, for Node.visit.
func (t *checksumTable) addRecord(at coord.Position, rec *record) (more bool, err error) {
	t.read++
	t.add(at.Keyspace, 1, coord.VersionChecksum(at.Key, &rec.head))
	return true, nil
}

// take returns the checksums, sorted, and empties the table.
func (t *checksumTable) take() coord.SpanChecksums {
	checksums := make(coord.SpanChecksums, 0, len(t.checksums))
	for _, s := range t.checksums {
		if s.Keys != 0 {
			checksums = append(checksums, s)
		}
	}
	clear(t.checksums)
	slices.SortFunc(checksums, func(a, b coord.KeyspaceChecksum) int { return strings.Compare(a.Keyspace, b.Keyspace) })
	return checksums
}

// Checksums implements coord.Replica. The hash tree has the checksums of whole leaves. The ends of
// each span are read from the database, and everything until the tree is complete.
func (n *Node) Checksums(ctx context.Context, req coord.ChecksumRequest) ([]coord.SpanChecksums, error) {
	if len(req.Spans) > coord.MaxChecksumSpans {
		return nil, fmt.Errorf("%w: checksums of %d spans, at most %d are accepted", coord.ErrReplicaRejected, len(req.Spans), coord.MaxChecksumSpans)
	}
	end, err := n.beginScan(ctx, req.Epoch, 0)
	if err != nil {
		return nil, fmt.Errorf("checksums: %w", err)
	}
	defer end()
	// All spans share one iterator. Each would read its block again, which may be large.
	it, err := n.db.NewIter(&pebble.IterOptions{LowerBound: []byte{nsRecord}, UpperBound: []byte{nsRecord + 1}})
	if err != nil {
		return nil, fmt.Errorf("%w: checksums: %w", coord.ErrReplicaUnavailable, explain(err))
	}
	defer it.Close()
	table := checksumTable{only: req.Keyspace, checksums: make(map[string]coord.KeyspaceChecksum)}
	all, total := make([]coord.SpanChecksums, len(req.Spans)), 0
	for i, span := range req.Spans {
		if span.First > span.Last {
			return nil, fmt.Errorf("%w: checksums: span %d ends before it begins", coord.ErrReplicaRejected, i)
		}
		for _, part := range n.tree.checksums(span, &table) {
			if err = ctx.Err(); err == nil {
				first, end := recordsOf(part, nil)
				err = n.visitKeyspace(ctx, it, req.Keyspace, first, end, table.addRecord)
			}
			if err != nil {
				return nil, fmt.Errorf("%w: checksums: %w", coord.ErrReplicaUnavailable, err)
			}
		}
		all[i] = table.take()
		if total += len(all[i]); total+table.read >= maxChecksumWork {
			all = all[:i+1]
			break
		}
	}
	return all, n.epoch.check(req.Epoch)
}

// countTree completes the hash tree and loads the cache from a snapshot, in the background.
func (n *Node) countTree() {
	var snapshot *pebble.Snapshot
	var counted *tree
	var load resident.Load
	if n.run(context.Background(), 0, func() error {
		snapshot, counted, load = n.db.NewSnapshot(), n.tree.begin(time.Duration(n.committed.Load())), n.cache.BeginLoad()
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
		counted.resize(at.Keyspace, counted.countedBytes(&at, &rec.head, rec.size))
		n.cache.load(load, new(n.entryOf(at, rec)))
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
		load.Finish()
		n.tree.complete(counted)
		n.post(n.correctKeyCount)
	} else if !errors.Is(err, errStopped) {
		n.warn(fmt.Errorf("count the hash tree: %w", err))
	}
}
