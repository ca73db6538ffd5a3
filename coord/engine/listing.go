package engine

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// scanMembers asks all members for a page of a tenant's keys. If too few can be
// reached, it waits for them as an operation does. Since contains the moments for
// coord.ScanRequest.Since, by the UUID of the disk; it may be nil.
func scanMembers(ctx context.Context, v *view, tenant *coord.Tenant, req coord.ScanRequest, since map[string]coord.Moment) ([]scanAnswer, error) {
	for ends := time.Now().Add(patienceLimit); ; {
		answers, err := askMembers(ctx, v, tenant, req, since)
		if !errors.Is(err, coord.ErrNoQuorum) || time.Now().After(ends) {
			return answers, err
		}
		select {
		case <-time.After(lookMax):
		case <-ctx.Done():
			return nil, err
		}
	}
}

// askMembers asks all members for a page of a tenant's keys. While a topology
// change is in progress, these are the members before the change: every
// acknowledged write is on a quorum of them too. It fails unless every majority of any
// key's replicas includes a node that answers.
func askMembers(ctx context.Context, v *view, tenant *coord.Tenant, req coord.ScanRequest, since map[string]coord.Moment) ([]scanAnswer, error) {
	members := v.members
	if v.change != nil && lostNode(v.change) != "" {
		members = slices.DeleteFunc(slices.Clone(members), func(p *peer) bool { return p.node.ID == lostNode(v.change) })
	}
	scan := func(p *peer, after *coord.Position, limit int) (coord.ScanPage, error) {
		req := req
		req.Since, req.After, req.Limit = since[p.node.UUID], after, limit
		return p.scan(ctx, req)
	}
	// Twice the average share of a node is enough for most of them.
	share := min(2*req.Limit*tenant.ReplicationFactor/max(len(members), 1)+1, req.Limit)
	pages, errs := askEach(members, func(p *peer) (coord.ScanPage, error) { return scan(p, req.After, share) })
	failed := &coord.QuorumError{Phase: "list keys", Level: coord.Quorum}
	var answers []scanAnswer
	for i, err := range errs {
		if stale := (*coord.StaleRingError)(nil); errors.As(err, &stale) {
			return nil, err
		}
		if err != nil {
			failed.Replicas = append(failed.Replicas, coord.ReplicaError{Node: members[i].node.ID, Err: err})
			continue
		}
		answers = append(answers, scanAnswer{members[i], pages[i]})
	}
	if ctx.Err() != nil {
		return nil, abandonError(ctx)
	}
	if gap := v.gap(tenant.ReplicationFactor, answers); gap != nil {
		failed.Need = fence(len(gap), tenant.ReplicationFactor)
		for _, a := range answers {
			if contains(gap, a.peer) {
				failed.Have++
			}
		}
		failed.Replicas = slices.DeleteFunc(failed.Replicas, func(r coord.ReplicaError) bool {
			return !slices.ContainsFunc(gap, func(p *peer) bool { return p.node.ID == r.Node })
		})
		return nil, failed
	}
	extendScans(answers, share, req.Limit, scan)
	return answers, nil
}

// extendScans continues scans that were asked for too few keys, until the answers together
// cover the first limit keys. If every node sent that many, most of what a large cluster
// sends would belong to later pages. If a node fails, its answer stays as it is, and the
// page is shorter.
func extendScans(answers []scanAnswer, asked, limit int, scan func(p *peer, after *coord.Position, limit int) (coord.ScanPage, error)) {
	for asked < limit {
		end, more := nthPosition(answers, limit), min(3*asked, limit-asked)
		var all sync.WaitGroup
		complete := true
		for i := range answers {
			page := &answers[i].page
			// A node that sent less than it was asked for has reached its limit of work.
			if page.Next == nil || len(page.Items) < asked || end != nil && page.Next.Compare(*end) >= 0 {
				continue
			}
			complete = false
			all.Go(func() {
				if rest, err := scan(answers[i].peer, page.Next, more); err == nil {
					page.Items, page.Next = append(page.Items, rest.Items...), rest.Next
				}
			})
		}
		if complete {
			return
		}
		all.Wait()
		asked += more
	}
}

// nthPosition returns the position of the nth key in all answers, starting at 1, or nil if
// they contain fewer keys.
func nthPosition(answers []scanAnswer, n int) *coord.Position {
	var all []coord.Position
	for _, a := range answers {
		for i := range a.page.Items {
			all = append(all, a.page.Items[i].Position)
		}
	}
	slices.SortFunc(all, coord.Position.Compare)
	if all = slices.Compact(all); len(all) < n {
		return nil
	}
	return &all[n-1]
}
