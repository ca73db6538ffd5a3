package pebble

import (
	"cmp"
	"context"
	"fmt"

	"github.com/pairdb/coordinator/coord"
)

// Ask implements coord.Replica.
func (n *Node) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	if err := cmp.Or(req.Check(), n.Unavailable()); err != nil {
		return nil, err
	}

	fencing := coord.FencingOf(req)
	h = fencing.Apply(h)
	// A disk that knows of its own loss fails this check even for the generation 0.
	if fencing.Generation {
		if err := n.disk.Check(h.Generation); err != nil {
			return nil, err
		}
	}
	// A node that stayed at an older epoch could serve a call of that epoch after it has responded.
	if err := n.ensureEpoch(ctx, h.Epoch); err != nil {
		return nil, err
	}
	// Some requests have no epoch, by which those of an old coordinator could be rejected.
	if err := n.epoch.dormant(); err != nil && !servesUpgrade(req) {
		return nil, err
	}
	return n.serve(ctx, h, req)
}

// servesUpgrade reports whether a coordinator needs a request to wake a dormant cluster.
func servesUpgrade(req coord.NodeRequest) bool {
	switch req.(type) {
	case coord.DescribeRequest, coord.CatalogRequest, coord.CatalogSummaryRequest:
		return true
	}
	return false
}

// recheck repeats the checks of Ask for a fenced request that has waited, as in the committer's queue.
// The node, its disk or the ring may have changed meanwhile.
func (n *Node) recheck(h coord.Header) error {
	return cmp.Or(n.Unavailable(), n.disk.Check(h.Generation), n.epoch.check(h.Epoch))
}

// serve responds to a request that has passed the checks of Ask.
func (n *Node) serve(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	switch req := req.(type) {
	// The node and its disk.
	case coord.DescribeRequest:
		return n.Describe(ctx)
	case coord.IncarnationRequest:
		return n.clock.incarnation, nil
	case coord.SizesRequest:
		return n.sizes(ctx, req)
	case coord.CatalogRequest:
		return n.Catalog(ctx, req)
	case coord.CatalogSummaryRequest:
		return n.catalog.summary(n.disk.State().UUID), nil
	case coord.RaiseGenerationRequest:
		return n.raiseGeneration(ctx, req)

	// Readings.
	case coord.ReportRequest:
		return n.report(ctx, h, &req)
	case coord.DoubtRequest:
		return n.doubt(ctx, h, &req)
	case coord.WalkRequest:
		return n.walkOn(ctx, h, &req)
	case coord.EndWalkRequest:
		n.views.end(req.Snapshot)
		return coord.Done{}, nil

	// Listings and watches.
	case coord.ListRequest:
		return n.list(ctx, h, &req, coord.Claim{})
	case coord.ClaimRangeRequest:
		return n.list(ctx, h, &req.ListRequest, req.Claim)
	case coord.IndexRequest:
		return n.listEntries(ctx, h, &req)
	case coord.CheckRequest:
		return n.check(h, &req)
	case coord.EndClaimsRequest:
		n.claims.EndIntervals(req.Keyspace, req.Transaction) // Writers wait for it, so it does not queue behind scans.
		return coord.Done{}, nil
	case coord.HideRequest:
		return coord.Done{}, n.hide(ctx, req)
	case coord.ChangesRequest:
		return n.pollChanges(ctx, h, req)

	// Repair and migrations.
	case coord.ScanRequest:
		return n.scan(ctx, h, req)
	case coord.ChecksumRequest:
		return n.checksums(ctx, h, req)
	case coord.JournalRequest:
		return n.readJournal(ctx, h, req)
	case coord.LowWaterMarksRequest:
		return n.exchangeLowWaterMarks(ctx, h, req)
	case coord.PromisesRequest:
		return n.openPromises(ctx, h, req)

	// Removal.
	case coord.GarbageRequest:
		return n.findGarbage(ctx, h, req)
	case coord.StripRequest:
		return n.stripExpired(ctx, req)
	case coord.ForgetRequest:
		return n.forget(ctx, h, req)
	case coord.PruneRequest:
		return n.prune(ctx, h, req)
	case coord.DiscardRequest:
		return coord.Done{}, n.discardDamage(ctx, h, req)
	case coord.ClearRequest:
		return n.clearOlder(ctx, req)
	case coord.EraseRequest:
		return n.eraser.serve(ctx, req)

	// Backups.
	case coord.HoldRequest:
		return n.holdCommits(ctx, h, req)
	case coord.ReleaseRequest:
		return n.releaseCommits(ctx, req)
	case coord.SnapshotRequest:
		return n.exportSnapshot(ctx, h, req)
	case coord.CloseSnapshotRequest:
		return coord.Done{}, n.closeSnapshot(ctx, req)
	}
	return nil, fmt.Errorf("%w: %T", errUnknownCall, req)
}
