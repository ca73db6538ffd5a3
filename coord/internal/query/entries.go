package query

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
)

// stretchValueBytes is how many bytes of values the nodes are asked for with one stretch.
const stretchValueBytes = 512 << 10

// indexScan reads the stretches of a page from an index.
type indexScan struct {
	*page
	tenant  *coord.Tenant
	members *cluster.MemberScan

	// placed has the opaque keys that the page has read. Such a read replaces all that the nodes show of its key.
	placed map[string]candidate
	// excess is the last page that a node has refused because it has too many opaque keys.
	excess atomic.Pointer[coord.ScanPage]
}

func (p *page) newIndexScan(v *cluster.View, tenant *coord.Tenant) *indexScan {
	s := &indexScan{page: p, tenant: tenant, members: p.Cluster.ScanForClient(v, tenant, p.Prefix)}
	id := p.plan.index.ID()
	s.members.Ask = func(ctx context.Context, peer *cluster.Peer, req coord.ListRequest) (coord.ScanPage, error) {
		entries, err := cluster.Ask(ctx, v, peer, coord.IndexRequest{ListRequest: req, Index: id, Fixed: p.plan.fixed})
		if entries.MoreOpaque {
			s.excess.Store(new(entries))
			return coord.ScanPage{Visited: entries.Visited}, errTooManyOpaque
		}
		return entries, err
	}
	return s
}

// next is the source of a page.
func (s *indexScan) next(ctx context.Context, after string, limit int) (result stretch, err error) {
	responses, err := s.askNodes(ctx, s.request(after, limit))
	if err != nil {
		return result, err
	}
	found, end := cluster.MergeInOrder(s.order(), responses)
	if end != nil {
		result.end = end.Key
	}

	shown := s.newEvidence(responses)
	if err := s.placeOpaque(ctx, shown); err != nil {
		return result, err
	}
	result.candidates = s.judge(ctx, found, shown)
	s.insertPlaced(&result, after)
	return result, nil
}

func (s *indexScan) request(after string, limit int) coord.ListRequest {
	req := coord.ListRequest{
		Keyspace: s.tenant.Keyspace, Prefix: s.Prefix, Order: s.order(), Brief: true,
		Start: s.plan.names.Low, End: s.plan.names.High, Limit: limit,
	}
	if after != "" {
		req.After = &coord.Position{Keyspace: req.Keyspace, Key: after}
	}
	if s.needsValues() {
		req.ValueBytes = stretchValueBytes
	}
	return req
}

// askNodes returns the pages of a quorum of every key's replicas.
func (s *indexScan) askNodes(ctx context.Context, req coord.ListRequest) ([]cluster.ScanResponse, error) {
	for attempt := 1; ; attempt++ {
		before := s.members.Visited()
		responses, err := s.members.Page(ctx, req)
		s.cost.Visited += s.members.Visited() - before

		excess := s.excess.Swap(nil)
		if excess == nil || !errors.Is(err, coord.ErrNoQuorum) || attempt == maxOpaqueAttempts {
			return responses, err
		}
		if err := s.endLocks(ctx, excess.Opaque); err != nil {
			return nil, err
		}
	}
}

// judge turns the merged entries into candidates.
func (s *indexScan) judge(ctx context.Context, found []cluster.FoundKey, shown *evidence) []candidate {
	now := s.Cluster.Clock.Wall()
	candidates := make([]candidate, len(found))
	var lacking []*cluster.FoundKey
	var lackingAt []int

	for i := range found {
		entry := &found[i]
		c := &candidates[i]
		*c = candidate{name: entry.Key, key: coord.KeyOfEntry(entry.Key)}
		c.KeyMetadata = coord.KeyMetadata{
			Change: entry.Newest.Change(), Size: int(entry.Size), Expires: entry.Newest.Expires,
		}

		_, placed := s.placed[c.key]
		committed := !shown.isOpaque(c.key) && s.members.Committed(s.tenant, entry)
		switch {
		case placed:
			c.state = rejected
		case !committed && shown.quorumLacksEntry(entry.Position):
			// Otherwise a node that returns after hours would cost every query a read for each outdated entry.
			c.state = rejected
		case !committed:
			c.state = unread
		case !entry.Newest.Live(now):
			c.state = rejected
		case entry.Valued || !s.needsValues():
			s.trust(c, entry.Value)
		case entry.LacksShortValue():
			entry.Key = c.key
			lacking = append(lacking, entry)
			lackingAt = append(lackingAt, i)
		}
	}

	// A value belongs to its entry's version. If the key has changed since, or the value is long, it stays unread.
	s.members.FetchValues(ctx, lacking)
	for i, entry := range lacking {
		if entry.Valued {
			s.trust(&candidates[lackingAt[i]], entry.Value)
		}
	}
	return candidates
}
