package cluster

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/internal/topology"
)

// ScanMembers asks all members for a page of a tenant's keys. If too few members can be reached, ScanMembers
// retries for protocol.RetryLimit. since maps disk UUIDs to values of coord.ScanRequest.Since, and may be nil.
func ScanMembers(ctx context.Context, v *View, tenant *coord.Tenant, req coord.ScanRequest, since map[string]coord.Moment) ([]ScanResponse, error) {
	for ends := time.Now().Add(protocol.RetryLimit); ; {
		responses, err := askMembers(ctx, v, tenant, req, since)
		if !errors.Is(err, coord.ErrNoQuorum) || time.Now().After(ends) {
			return responses, err
		}
		if !backoff.Sleep(ctx, protocol.PollMax) {
			return nil, err
		}
	}
}

// askMembers is one attempt of ScanMembers. During a topology change, askMembers asks the members from before the
// change, because every acknowledged write also reaches a quorum of the old replicas. The attempt fails unless every
// majority of any key's replicas includes a node that responds.
func askMembers(ctx context.Context, v *View, tenant *coord.Tenant, req coord.ScanRequest, since map[string]coord.Moment) ([]ScanResponse, error) {
	members := v.Members
	if v.Migration != nil {
		members = slices.DeleteFunc(slices.Clone(members), func(p *Peer) bool { return topology.LostAnywhere(v.Migration, p.Node.ID) })
	}
	// Each node is asked for twice an average node's share of the page, which is enough for most nodes.
	shareOf := func(all int) int { return min(2*all*tenant.ReplicationFactor/max(len(members), 1)+1, all) }
	scan := func(ctx context.Context, p *Peer, after *coord.Position, limit int) (coord.ScanPage, error) {
		req := req
		if req.ValueBytes > 0 {
			req.ValueBytes = shareOf(req.ValueBytes)
		}
		req.Since, req.After, req.Limit = since[p.Node.UUID], after, limit
		return p.Scan(ctx, req)
	}
	share := shareOf(req.Limit)
	covered := func(responded []*Peer) bool { return v.gap(tenant.ReplicationFactor, responded) == nil }
	pages, errs := AskEnough(ctx, members, covered, protocol.RequestStragglerWait, func(ctx context.Context, p *Peer) (coord.ScanPage, error) {
		return scan(ctx, p, req.After, share)
	})
	failed := &coord.QuorumError{Phase: "list keys", Level: coord.Quorum}
	var responses []ScanResponse
	for i, err := range errs {
		if stale := (*coord.StaleRingError)(nil); errors.As(err, &stale) {
			return nil, err
		}
		if err != nil {
			failed.Replicas = append(failed.Replicas, coord.ReplicaError{Node: members[i].Node.ID, Err: err})
			continue
		}
		responses = append(responses, ScanResponse{members[i], pages[i]})
	}
	if ctx.Err() != nil {
		return nil, AbandonError(ctx)
	}
	if gap := v.Gap(tenant.ReplicationFactor, responses); gap != nil {
		failed.Need = protocol.Fence(len(gap), tenant.ReplicationFactor)
		for _, a := range responses {
			if Contains(gap, a.Peer) {
				failed.Have++
			}
		}
		failed.Replicas = slices.DeleteFunc(failed.Replicas, func(r coord.ReplicaError) bool {
			return !slices.ContainsFunc(gap, func(p *Peer) bool { return p.Node.ID == r.Node })
		})
		return nil, failed
	}
	extendScans(ctx, responses, share, req.Limit, scan)
	return responses, nil
}

// extendScans continues scans that were asked for too few keys, until the responses together cover the first
// limit keys. Asking every node for limit keys at once would mostly fetch keys of later pages in a large cluster.
// If a node fails or is silent, that node's response stays unchanged, and the page is shorter.
func extendScans(ctx context.Context, responses []ScanResponse, asked, limit int, scan func(ctx context.Context, p *Peer, after *coord.Position, limit int) (coord.ScanPage, error)) {
	for asked < limit {
		end, more := nthPosition(responses, limit), min(3*asked, limit-asked)
		var peers []*Peer
		short := map[*Peer]*coord.ScanPage{}
		for i := range responses {
			page := &responses[i].Page
			// A node that sent fewer keys than requested has reached its limit of work for one scan, and is not asked for more.
			if page.Next == nil || len(page.Items) < asked || end != nil && page.Next.Compare(*end) >= 0 {
				continue
			}
			peers, short[responses[i].Peer] = append(peers, responses[i].Peer), page
		}
		if len(peers) == 0 {
			return
		}
		rest, errs := AskEnough(ctx, peers, AtLeast(0), protocol.RequestStragglerWait, func(ctx context.Context, p *Peer) (coord.ScanPage, error) {
			return scan(ctx, p, short[p].Next, more)
		})
		for i, p := range peers {
			if page := short[p]; errs[i] == nil {
				page.Items, page.Next = append(page.Items, rest[i].Items...), rest[i].Next
			}
		}
		asked += more
	}
}

// nthPosition returns the position of the nth distinct key (from 1) in the responses, or nil if there are fewer.
func nthPosition(responses []ScanResponse, n int) *coord.Position {
	var all []coord.Position
	for _, a := range responses {
		for i := range a.Page.Items {
			all = append(all, a.Page.Items[i].Position)
		}
	}
	slices.SortFunc(all, coord.Position.Compare)
	if all = slices.Compact(all); len(all) < n {
		return nil
	}
	return &all[n-1]
}
