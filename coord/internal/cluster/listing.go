package cluster

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/internal/topology"
	"github.com/pairdb/coordinator/ring"
)

// MemberScan scans a tenant's keys on so many nodes that their responses have every write that was acknowledged at
// quorum (see scanScope). A scan within a partition asks, and needs, only the replicas of that partition.
type MemberScan struct {
	View  *View
	Nodes []*Peer // Nodes are the nodes to ask.
	// SilentAfter is how long a node is waited for if enough other nodes have responded.
	SilentAfter time.Duration
	// Ask, unless nil, gets a page from one node by another request than a listing.
	Ask func(context.Context, *Peer, coord.ListRequest) (coord.ScanPage, error)
	// CanFallBack makes Page fail with coord.ErrIndexIncomplete, instead of waiting until enough nodes
	// have their index.
	CanFallBack bool
	// Refused, unless nil, reports whether a node has refused a page, and would do so again. Page then does not retry.
	Refused func() bool

	// Package moment follows a scan by these fields.
	AsksAll  bool                 // AsksAll spares no replica.
	Prefers  []*Peer              // Prefers are the nodes to ask first, if some are spared.
	LookBack func() time.Duration // LookBack, unless nil, returns that of the next coord.ListRequest.
	// Observe, unless nil, gets the responses for each page, and returns those that count.
	Observe func(responses []ScanResponse, spared bool) ([]ScanResponse, error)

	keysOn map[*Peer][]coord.Position // keysOn has each node's part of the named keys, unless all nodes have all.

	scope           scanScope
	fullyReplicated bool
	claim           coord.Claim // claim is valid after Claim. No node may be spared then.
	acrossTags      bool        // acrossTags is set if the scan passes several partitions, and so keys spread unevenly.

	client  string      // client is the tenant whose request the scan serves, or empty for background work.
	meter   coord.Meter // meter is nil for background work.
	visited int
}

// ScanInBackground returns a scan of a tenant's current keys, for which nobody is charged.
// A client's request uses Cluster.ScanForClient.
func (v *View) ScanInBackground(t *coord.Tenant) *MemberScan { return v.scanOf(t, ring.Everything()) }

func (v *View) scanOf(t *coord.Tenant, span ring.Span) *MemberScan {
	s := &MemberScan{View: v, SilentAfter: protocol.RequestStragglerWait}
	s.scope = v.scopeOf(t.Keyspace, t.ReplicationFactor, span)
	s.limitTo(span)
	return s
}

// ScanSnapshots returns a scan of the snapshots that nodes have taken in v's ring, for a tenant with the replication
// factor rf. Each page needs nodes that cover the ring (see Covers). The caller must set Ask.
func (v *View) ScanSnapshots(rf int, nodes []*Peer) *MemberScan {
	return &MemberScan{View: v, Nodes: nodes, SilentAfter: BackgroundTimeout, scope: snapshotScope(rf)}
}

// Claim makes each page claim its range of names on all nodes.
func (s *MemberScan) Claim(claim coord.Claim) { s.claim = claim }

// askNode gets a page from one node.
func (s *MemberScan) askNode(ctx context.Context, p *Peer, req coord.ListRequest) (coord.ScanPage, error) {
	req.Keys = s.KeysOn(p, req.Keys)
	switch {
	case len(req.Keys) > coord.MaxNamedKeys:
		return s.askForNextKeys(ctx, p, req)
	case s.Ask != nil:
		return s.Ask(ctx, p, req)
	case s.claim.Valid():
		return Ask(ctx, s.View, p, coord.ClaimRangeRequest{ListRequest: req, Claim: s.claim})
	}
	return Ask(ctx, s.View, p, req)
}

// IntactMembers returns the members from before the topology change in progress, except those that have lost data.
// The caller must not change the result.
func (v *View) IntactMembers() []*Peer { return v.intact(v.Members) }

// intact returns the peers that have lost no data. The caller must not change the result.
func (v *View) intact(peers []*Peer) []*Peer {
	if v.Migration == nil {
		return peers
	}
	return slices.DeleteFunc(slices.Clone(peers), func(p *Peer) bool {
		return topology.LostAnywhere(v.Migration, p.Node.ID)
	})
}

// Page asks the nodes for a page of keys. If too few nodes can be reached, Page retries for protocol.RetryLimit, and
// then returns a *coord.QuorumError.
func (s *MemberScan) Page(ctx context.Context, req coord.ListRequest) ([]ScanResponse, error) {
	for ends := time.Now().Add(protocol.RetryLimit); ; {
		responses, err := s.try(ctx, req)
		refused := s.Refused != nil && s.Refused()
		if !errors.Is(err, coord.ErrNoQuorum) || refused || time.Now().After(ends) {
			return responses, err
		}
		if !backoff.Sleep(ctx, protocol.PollMax) {
			return nil, err
		}
	}
}

// pageRequest is one attempt to get a page from the nodes of a scan.
type pageRequest struct {
	*MemberScan
	share    coord.ListRequest // share is what each node is asked for at first.
	values   valuePlan
	work     visits
	fallBack atomic.Bool // fallBack is set once a node lacks its index, if the caller can do without it.
}

// complete sets the fields of a request that the scan decides.
func (s *MemberScan) complete(req *coord.ListRequest) {
	req.ForClient = s.client != ""
	if s.LookBack != nil {
		req.LookBack = s.LookBack()
	}
}

func (s *MemberScan) try(ctx context.Context, req coord.ListRequest) ([]ScanResponse, error) {
	if ctx.Err() != nil {
		return nil, AbandonError(ctx) // No node has worked yet, so nothing is charged.
	}
	s.complete(&req)
	ranked := s.ranked(&req)
	r := &pageRequest{MemberScan: s, share: req, values: s.planValues(&req, ranked)}
	responded := 0
	defer func() { s.bill(ctx, &req, &r.work, responded) }()

	// Each node is asked for twice an average node's share of the page, which is enough for most nodes.
	shareOf := func(all int) int { return min(2*all*s.scope.rf/max(len(s.Nodes), 1)+1, all) }
	r.share.Limit = shareOf(req.Limit)
	r.share.ValueBytes = shareOf(req.ValueBytes)
	r.share.MaxVisited = shareOf(req.MaxVisited)

	pages, errs := r.askNodes(ctx, s.majority(ranked))
	responded = len(Succeeded(s.Nodes, errs))

	responses := make([]ScanResponse, 0, responded)
	for i, err := range errs {
		if s.Nodes[i] == r.values.source {
			r.values.source.noteValues(err)
		}
		if _, stale := errors.AsType[*coord.StaleRingError](err); stale {
			return nil, err
		}
		if err == nil {
			responses = append(responses, ScanResponse{s.Nodes[i], pages[i]})
		}
	}
	if ctx.Err() != nil {
		return nil, AbandonError(ctx)
	}
	if err := s.View.checkQuorums("list keys", s.scope, s.Nodes, errs); err != nil {
		if r.fallBack.Load() {
			return nil, coord.ErrIndexIncomplete
		}
		return nil, err
	}

	if s.acrossTags && r.share.Limit < req.Limit {
		extendPartition(ctx, &req, &r.share, responses, r.send)
	}
	extendScans(ctx, &r.share, req.Limit, responses, r.send)
	if s.Observe != nil {
		return s.Observe(responses, slices.Contains(errs, errSpared))
	}
	return responses, nil
}

// send asks a node for the items of a request, and for the values that are the node's to send.
func (r *pageRequest) send(ctx context.Context, p *Peer, req coord.ListRequest) (coord.ScanPage, error) {
	req.ValueFilter = r.values.filterOf(p)
	page, err := r.askNode(ctx, p, req)
	r.work.add(&page)
	return page, err
}

// askForItems asks a node for its share of the page.
func (r *pageRequest) askForItems(ctx context.Context, p *Peer) (coord.ScanPage, error) {
	began := time.Now()
	page, err := r.send(ctx, p, r.share)
	r.notePage(p, began, err)
	if r.CanFallBack && errors.Is(err, coord.ErrIndexIncomplete) {
		r.fallBack.Store(true)
	}
	return page, err
}

// askForDigest asks a node for the digest of its share. Its work is not counted yet, because the node may be asked
// again, and a tenant pays for each name once.
func (r *pageRequest) askForDigest(ctx context.Context, p *Peer) (coord.ScanPage, error) {
	req := r.share
	req.Digest = true
	req.ValueFilter = coord.NoValues
	began := time.Now()
	page, err := r.askNode(ctx, p, req)
	r.notePage(p, began, err)
	return page, err
}

// notePage remembers how long a node has taken for a client's page, unless it has failed (see hedgeDelay).
func (r *pageRequest) notePage(p *Peer, began time.Time, err error) {
	if err == nil && r.share.ForClient {
		p.pages.Note(time.Since(began))
	}
}

// covered is the Enough of the page.
func (r *pageRequest) covered(responded []*Peer) bool {
	return r.fallBack.Load() || (r.Suffice(responded) && !r.values.awaitsSource(responded))
}

// extendScans continues scans that were asked for too few keys, until the responses together cover the first
// limit keys. Asking every node for limit keys at once would mostly fetch keys of later pages in a large cluster.
// If a node fails or is silent, that node's response stays unchanged, and the page is shorter.
func extendScans(
	ctx context.Context, share *coord.ListRequest, limit int, responses []ScanResponse,
	send func(context.Context, *Peer, coord.ListRequest) (coord.ScanPage, error),
) {
	order := share.Order
	for asked := share.Limit; asked < limit; {
		end := nthPosition(order, responses, limit)
		more := min(3*asked, limit-asked)
		short := map[*Peer]*coord.ScanPage{}
		for i := range responses {
			page := &responses[i].Page
			// A node that sent fewer keys than requested has reached its limit of work for one scan,
			// and is not asked for more.
			if page.Next == nil || len(page.Items) < asked || (end != nil && order.Compare(*page.Next, *end) >= 0) {
				continue
			}
			short[responses[i].Peer] = page
		}
		if len(short) == 0 {
			return
		}
		appendPages(ctx, short, func(ctx context.Context, p *Peer) (coord.ScanPage, error) {
			rest := *share
			rest.After = short[p].Next
			rest.Limit = more
			return send(ctx, p, rest)
		})
		asked += more
	}
}

// appendPages asks nodes for the continuations of their pages, and appends those that arrive.
func appendPages(
	ctx context.Context, pages map[*Peer]*coord.ScanPage, scan func(context.Context, *Peer) (coord.ScanPage, error),
) {
	peers := slices.Collect(maps.Keys(pages))
	rest, errs := AskEnough(ctx, peers, AtLeast(0), protocol.RequestStragglerWait, scan)
	for i, p := range peers {
		if page := pages[p]; errs[i] == nil {
			page.Items = append(page.Items, rest[i].Items...)
			page.Opaque = append(page.Opaque, rest[i].Opaque...) // Each part needs the opaque keys of its own instant.
			page.Next = rest[i].Next
			page.Quiet = min(page.Quiet, rest[i].Quiet) // The page keeps the At of its first part.
			if rest[i].NewestGap.After(page.NewestGap) {
				page.NewestGap = rest[i].NewestGap
			}
		}
	}
}

// nthPosition returns the position of the nth distinct key (from 1) in the responses, or nil if there are fewer.
func nthPosition(order coord.Order, responses []ScanResponse, n int) *coord.Position {
	var all []coord.Position
	for _, a := range responses {
		for i := range a.Page.Items {
			all = append(all, a.Page.Items[i].Position)
		}
	}
	slices.SortFunc(all, order.Compare)
	all = slices.Compact(all)
	if len(all) < n {
		return nil
	}
	return &all[n-1]
}
