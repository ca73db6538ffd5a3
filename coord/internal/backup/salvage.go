package backup

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/internal/topology"
	"github.com/pairdb/coordinator/coord/panics"
	"github.com/pairdb/coordinator/ring"
)

// salvage reads the current keys of whichever replicas respond, for an export that accepts data loss.
// A key's version may be lower than an acknowledged version.
type salvage struct{ highest }

// list returns the next keys. list fails if no node responds, or only nodes with replaced disks, because the result
// would look like a tenant without keys.
func (s *salvage) list(
	ctx context.Context, v *cluster.View, tenant *coord.Tenant, req coord.ListRequest,
) ([]cluster.FoundKey, *coord.Position, error) {
	peers := cluster.Union(slices.Clone(v.Members), v.NextMembers)
	pages := make([]coord.ScanPage, len(peers))
	errs := make([]error, len(peers))
	var all panics.Group
	for i, p := range peers {
		all.Go(func() {
			pages[i], errs[i] = s.scan(ctx, v, p, req)
			if errors.Is(errs[i], coord.ErrCorrupt) {
				// The node's readable keys may be the last copies.
				s.fail(p.Node.ID, errs[i])
				pages[i], errs[i] = s.scanAroundDamage(ctx, v, p, req)
			}
		})
	}
	all.Wait()
	if ctx.Err() != nil {
		return nil, nil, cluster.AbandonError(ctx)
	}

	quorum := &coord.QuorumError{Phase: "list keys", Level: coord.One, Need: 1}
	var responses []cluster.ScanResponse
	for i, p := range peers {
		if errors.As(errs[i], new(*coord.StaleRingError)) {
			return nil, nil, errs[i]
		}
		if errs[i] != nil {
			s.fail(p.Node.ID, errs[i])
			quorum.Add(p.Node.ID, errs[i])
			continue
		}
		// A replaced disk supplies what it has, but its lack of keys proves nothing.
		if !topology.Lost(v.Migration, p.Node.ID) {
			quorum.Have++
		}
		responses = append(responses, cluster.ScanResponse{Peer: p, Page: pages[i]})
	}
	if quorum.Have == 0 {
		return nil, nil, quorum
	}

	found, next := s.merge(v, tenant, responses)
	return found, next, nil
}

// errSilent marks a node that has timed out. Such a node is not asked again, so as not to delay every page.
var errSilent = errors.New("no response in time")

// scan asks a node for a page of keys, and retries while the node may be restarting, unless an earlier scan gave up.
func (s *salvage) scan(
	ctx context.Context, v *cluster.View, p *cluster.Peer, req coord.ListRequest,
) (page coord.ScanPage, err error) {
	before := s.failure(p.Node.ID)
	if errors.Is(before, errSilent) {
		return page, before
	}
	ctx, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	defer cancel()
	for ends := time.Now().Add(protocol.RetryLimit); ctx.Err() == nil; {
		if err = p.Unavailable(); err == nil {
			page, err = cluster.Ask(ctx, v, p, req)
		}
		if err != nil && ctx.Err() != nil {
			break
		}
		restarting := errors.Is(err, coord.ErrReplicaUnavailable) && !errors.Is(err, coord.ErrCorrupt)
		if !restarting || (before != nil && !errors.Is(before, coord.ErrCorrupt)) || time.Now().After(ends) {
			return page, err
		}
		backoff.Sleep(ctx, protocol.PollMax)
	}
	return page, errSilent
}

// scanAroundDamage returns a page of keys that ends before a corrupt block on the node's disk. scanAroundDamage tries
// ever narrower token spans, and skips the narrowest span if that span is damaged too. So the export gets past the
// block, and omits little more than the block's keys.
func (s *salvage) scanAroundDamage(
	ctx context.Context, v *cluster.View, p *cluster.Peer, req coord.ListRequest,
) (page coord.ScanPage, err error) {
	end := req.Span.Last
	if req.After != nil {
		req.Span.First = req.After.Token
	}
	for _, bits := range []int{4, 8, 12} { // Each try scans a smaller token span, at most 2^-bits of the ring.
		req.Span.Last = req.Span.First | ^ring.Token(0)>>bits
		if page, err = s.scan(ctx, v, p, req); !errors.Is(err, coord.ErrCorrupt) {
			break
		}
		page = coord.ScanPage{}
		err = nil
	}
	if page.Next == nil && req.Span.Last < end {
		// The next page begins just after the span that was scanned or skipped.
		page.Next = &coord.Position{Token: req.Span.Last + 1}
	}
	return page, err
}

// versions reads each key from a node that has listed the key's highest version. If no such node responds, versions
// fails, so that the export continues with a new listing.
// A value that is damaged on all such nodes gets the zero version.
func (s *salvage) versions(
	_ context.Context, v *cluster.View, _ *coord.Tenant, window []cluster.FoundKey,
) ([]coord.KeyVersion, error) {
	all, errs := s.values(v, window)
	intact := func(r coord.ReplicaError) bool { return !errors.Is(r.Err, coord.ErrCorrupt) }
	for _, err := range errs {
		quorum, ok := errors.AsType[*coord.QuorumError](err)
		if err != nil && (!ok || slices.ContainsFunc(quorum.Replicas, intact)) {
			return nil, err
		}
	}
	return all, nil
}
