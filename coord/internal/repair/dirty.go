package repair

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/ring"
)

// dirtySpan returns the tokens of range number r, one of the equal parts of the ring by which missed
// writes are recorded.
func dirtySpan(r uint16) ring.Span {
	const width = 64 - coord.RangeBits
	firstToken := ring.Token(r) << width
	return ring.Span{First: firstToken, Last: firstToken | (1<<width - 1)}
}

// widen extends a span to whole ranges of the ring, whose checksums the nodes have in memory.
func widen(v *cluster.View, span ring.Span) ring.Span {
	for _, r := range v.ReplicaRanges(ring.Everything(), 1) {
		if r.Overlaps(span) {
			span = ring.Span{First: min(span.First, r.First), Last: max(span.Last, r.Last)}
		}
	}
	return span
}

// repairDirty repairs the ranges in which nodes have missed writes. A node's range is marked as clean only if that node
// has taken part in the comparison. The ranges are in the metadata store, so in an outage the rounds must suffice.
func (r *Repairer) repairDirty(ctx context.Context) error {
	if r.cluster.View().Migration != nil || r.cluster.StoreDown() {
		return nil
	}
	var failures error
	for _, d := range r.options.Handoff.Backlogs() {
		if d.DirtyRanges == 0 {
			continue
		}
		if err := r.repairNode(ctx, d.Node); err != nil {
			failures = errors.Join(failures, fmt.Errorf("node %s: %w", d.Node, err))
		}
	}
	return failures
}

func (r *Repairer) repairNode(ctx context.Context, node string) error {
	bounded, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	dirty, err := r.options.Hints.DirtyRanges(bounded, node)
	cancel()
	if err != nil || len(dirty) == 0 {
		return err
	}

	slices.Sort(dirty)
	for len(dirty) > 0 {
		// Nearby ranges are compared together, because the clean ones between them cost only their checksums.
		n, _ := slices.BinarySearch(dirty, dirty[0]+dirtyBatch)
		v := r.cluster.View()
		if p := v.Peers[node]; p != nil { // A removed node needs no repair, so its ranges are simply marked as clean.
			if p.Unavailable() != nil || v.Migration != nil {
				// The ranges stay dirty: the node cannot be compared now, and a round does not run during a migration.
				return nil
			}
			span := widen(v, ring.Span{First: dirtySpan(dirty[0]).First, Last: dirtySpan(dirty[n-1]).Last})
			var progress coord.RepairProgress
			silent, err := r.round(ctx, coord.RepairRequest{Span: span}, 0, &progress, func() {})
			switch {
			case err != nil:
				return err
			case p.Unavailable() != nil:
				return nil
			case silent[p]:
				return fmt.Errorf("%w: it was not compared or repaired completely", coord.ErrReplicaUnavailable)
			}
		}

		// The ranges are clean only now. If this call fails, they are merely compared again.
		bounded, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
		err := r.options.Hints.MarkClean(bounded, node, dirty[:n])
		cancel()
		if err != nil {
			return err
		}
		dirty = dirty[n:]
	}
	return nil
}

// dirtyBatch is the maximum number of adjacent ranges that are compared together.
const dirtyBatch = 256
