package rangescan

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// Reader is a coord.SpanReader that compares each scan with the one before.
type Reader struct {
	Scanner
	Meter  coord.Meter
	Tenant string
	Access coord.RangeAccess
	// OtherRanges is the number of further ranges that share the limit of coord.SpanRequest.Grown.
	OtherRanges int

	last       *Span
	wasBlocked bool
}

// Read implements coord.SpanReader.
func (r *Reader) Read(ctx context.Context, req coord.SpanRequest) (*coord.Span, error) {
	previous := r.last
	if req.Anew {
		previous = nil
	}
	scan := Request{
		Tenant: r.Tenant, RangeAccess: r.Access, OtherRanges: r.OtherRanges, Previous: previous,
		KeepsLive: req.KeepsLive, Grown: req.Grown,
	}
	scan.Limit = req.Limit
	scan.ReadOptions = protocol.ReadOptions{
		At: req.At, Priority: coord.Priority{Since: req.Claim.Transaction}, PriorityFor: req.Claim.For,
	}
	found, err := r.Scan(ctx, r.Meter, scan)
	r.last = found
	if err != nil {
		return nil, err
	}

	span := &coord.Span{Entries: found.Entries, Whole: found.Whole, From: found.EndedAhead()}
	span.Visited = len(found.Entries)
	for _, e := range found.Entries {
		if e.Lock != nil && (req.Own == nil || e.Lock.ID != req.Own.ID) {
			span.Locks = append(span.Locks, coord.KeyLock{Key: e.Key, Lock: e.Lock})
		}
	}
	isBlocked := len(span.Locks) > 0
	span.Confirmed = !r.wasBlocked && !isBlocked && found.Confirms(previous)
	if span.Confirmed {
		span.Expired = found.ExpiredSince(previous)
	}
	r.wasBlocked = isBlocked
	return span, nil
}

// EndClaims implements coord.SpanReader.
func (r *Reader) EndClaims(ctx context.Context, since coord.Since) {
	ctx, cancel := context.WithTimeout(ctx, protocol.RequestStragglerWait)
	defer cancel()
	view, t, err := r.Cluster.Tenants.Await(ctx, r.Tenant, time.Time{})
	if err != nil {
		return
	}

	scanned := r.Cluster.ScanForClient(coord.Free{}, view, t, r.Access.CommonPrefix()).Nodes
	end := func(ctx context.Context, p *cluster.Peer) (coord.Done, error) {
		return cluster.Ask(ctx, view, p, coord.EndClaimsRequest{Keyspace: t.Keyspace, Transaction: since})
	}
	cluster.AskInBackground(ctx, scanned, cluster.AtLeast(0), end)
}
