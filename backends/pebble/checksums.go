package pebble

import (
	"context"
	"fmt"

	"github.com/pairdb/coordinator/backends/pebble/internal/hashtree"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/backends/pebble/internal/scanslots"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// maxChecksumWork limits the records read plus the checksums returned. At the limit, further token ranges are omitted.
const maxChecksumWork = 64 << 10

// checksumWorkBytes is how many bytes of a value count as much as one more record.
const checksumWorkBytes = 256

// checksums serves a coord.ChecksumRequest. The hash tree supplies the checksums of leaves that lie wholly in a token
// range. The rest of each range is read from the database. A range of the ring has no such rest.
// While the tree is being built, a small node reads everything, and a large one fails the call.
func (n *Node) checksums(
	ctx context.Context, h coord.Header, req coord.ChecksumRequest,
) ([]coord.SpanChecksums, error) {
	end, err := n.beginScan(ctx, scanslots.Background, h)
	if err != nil {
		return nil, fmt.Errorf("checksums: %w", err)
	}
	defer end()
	if req.Sizes {
		return n.spanSizes(h, req)
	}

	// Each round of repair would read all records, without a rate limit, and so delay the count that it needs.
	if !n.tree.Totals().Counted && n.recordsExceedMemory() {
		return nil, fmt.Errorf("%w: node %s is still counting its keys", coord.ErrReplicaUnavailable, n.opts.ID)
	}

	// All token ranges share one iterator, because separate iterators would each read the same large block again.
	it, err := n.db.NewIter(layout.Bounds(layout.Record))
	if err != nil {
		return nil, fmt.Errorf("%w: checksums: %w", coord.ErrReplicaUnavailable, layout.Explain(err))
	}
	defer it.Close()

	table := hashtree.NewTable(req.Keyspace)
	work := 0
	addRecord := func(at coord.Position, rec *record) (more bool, err error) {
		work += 1 + len(rec.value)/checksumWorkBytes
		// Replicas drop stamped keys at different times, which must not look like a difference to repair.
		if !coord.IsStampedKey(at.Key) {
			table.Add(at.Keyspace, 1, coord.VersionChecksum(at.Key, &rec.head))
		}
		return true, nil
	}
	addFromDatabase := func(span ring.Span) error {
		if err := ctx.Err(); err != nil {
			return err
		}
		first, end := recordsOf(span, nil)
		return n.records.visitKeyspace(ctx, it, keyFilter{keyspace: req.Keyspace}, first, end, addRecord)
	}

	all := make([]coord.SpanChecksums, len(req.Spans))
	for i, span := range req.Spans {
		uncovered := n.tree.Checksums(span, table)
		for _, part := range uncovered {
			if err := addFromDatabase(part); err != nil {
				return nil, fmt.Errorf("%w: checksums: %w", coord.ErrReplicaUnavailable, err)
			}
		}
		all[i] = table.Take()

		// Other scans wait for a scan slot, so the caller must ask again for the remaining spans.
		work += len(all[i])
		if work >= maxChecksumWork {
			all = all[:i+1]
			break
		}
	}
	return all, n.epoch.check(h.Epoch) // Keys may have left the node meanwhile, if the ring has changed.
}

// recordsExceedMemory reports whether the tables with records are known to be larger than the node's memory.
func (n *Node) recordsExceedMemory() bool {
	bytes, err := n.db.EstimateDiskUsage([]byte{layout.Record}, []byte{layout.Record + 1})
	return err == nil && int64(bytes) > n.opts.MemoryBytes
}
