package cluster

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/ring"
)

// PanelRequest describes the keys of a reading, and what it has learned of the nodes.
type PanelRequest struct {
	Tenant *coord.Tenant
	// The keys lie in Spans, or are among Keys.
	Spans []ring.Span
	Keys  []coord.Position
	// Spread chooses among equal nodes, so that they share the load, and a range keeps its executor.
	Spread ring.Token

	Shunned []*Peer         // Shunned are asked only if no other node will do, and the last one last.
	Unfit   map[*Peer]error // Unfit can only vouch.
	Failed  map[*Peer]error // Failed are not asked.
}

// Panel has the nodes of one try of a reading: for each part, an executor and the vouchers that complete its majority.
type Panel struct {
	View     *View
	Division *coord.Division
	Members  []Panelist

	sets    []replicaSet
	parts   []coord.Part
	healthy []*Peer // healthy are the nodes that could be asked.
}

// Panelist is a node with its sorted parts.
type Panelist struct {
	*Peer
	Parts, Executes []coord.Part
}

// Panel chooses the nodes of a try. It fails with a *coord.QuorumError, or with coord.ErrIndexIncomplete if nodes that
// are building an index would complete it.
func (v *View) Panel(req *PanelRequest) (*Panel, error) {
	d := v.divisionOf(req.Tenant)
	p := &Panel{View: v, Division: d.Division, sets: d.sets, parts: d.partsOf(req), healthy: v.rankMembers(req)}
	chosen := make([]*Peer, 0, protocol.MaxTargets)
	for _, part := range p.parts {
		set := &d.sets[part]
		chosen = set.choose(chosen[:0], p.healthy, req.Unfit)
		if chosen == nil {
			return nil, set.failure(req, p.healthy)
		}

		executor := p.member(chosen[0])
		executor.Executes = append(executor.Executes, part)
		for _, node := range chosen {
			m := p.member(node)
			m.Parts = append(m.Parts, part)
		}
	}
	return p, nil
}

func (p *Panel) member(node *Peer) *Panelist {
	at := slices.IndexFunc(p.Members, func(m Panelist) bool { return m.Peer == node })
	if at < 0 {
		at = len(p.Members)
		p.Members = append(p.Members, Panelist{Peer: node})
	}
	return &p.Members[at]
}

// rankMembers returns the members that a reading can ask, the best first. That is the node in this process, if it can.
func (v *View) rankMembers(req *PanelRequest) []*Peer {
	if len(v.Members) == 0 {
		return nil
	}
	first := slices.IndexFunc(v.Members, (*Peer).inProcess)
	if first < 0 {
		first = int(req.Spread % ring.Token(len(v.Members)))
	}
	ranked := slices.Concat(v.Members[first:], v.Members[:first])
	if v.Migration != nil {
		ranked = Union(ranked, v.NextMembers)
	}
	ranked = slices.DeleteFunc(ranked, func(p *Peer) bool { return req.Failed[p] != nil || p.Unavailable() != nil })

	// The nodes' load matters more for a reading than a few milliseconds do, so only a much slower node is passed over.
	best := BestMeans(ranked)
	best.all = max(best.all, int64(promptForPages))
	best.far = max(best.far, int64(promptForPages))
	now := v.Members[0].clock.Now()
	standings := make(map[*Peer]coord.Standing, len(ranked))
	for _, p := range ranked {
		standing := p.Standing(now, coord.One, best, nil)
		if p.queries.Waited() > 0 || p.degraded() {
			standing = max(standing, coord.Silent)
		}
		standings[p] = standing
	}
	// A node that was shunned earlier may only have been slow once. Otherwise the same silent one could come each time.
	slices.SortStableFunc(ranked, func(a, b *Peer) int {
		shunnedLater := slices.Index(req.Shunned, a) - slices.Index(req.Shunned, b)
		return cmp.Or(shunnedLater, cmp.Compare(standings[a], standings[b]))
	})
	return ranked
}

// Spares reports whether another panel could do without some nodes.
func (p *Panel) Spares(nodes ...*Peer) bool {
	others := Without(p.healthy, nodes)
	return !slices.ContainsFunc(p.parts, func(part coord.Part) bool { return p.sets[part].unmet(others) != nil })
}

// Replicas returns all nodes of the panel's parts, chosen or not.
func (p *Panel) Replicas() []*Peer {
	all := map[*Peer]bool{}
	for _, part := range p.parts {
		for _, node := range slices.Concat(p.sets[part].current.voters, p.sets[part].future.voters) {
			all[node] = true
		}
	}
	return slices.Collect(maps.Keys(all))
}

// Trip estimates how much later than another a member of the panel gets a write, or responds.
func (p *Panel) Trip() (trip time.Duration) {
	for _, m := range p.Members {
		trip = max(trip, time.Duration(m.Mean.Load())+m.Replica.Heartbeat().CommitTime)
	}
	return trip
}

// Patience returns for how long a short request waits for the members before it turns to other nodes.
func (p *Panel) Patience(least time.Duration) time.Duration {
	// If even the fastest node is slow, the cause is load, and asking more nodes would add to that.
	usual := p.Members[0].pages.Waited()
	for _, m := range p.Members[1:] {
		usual = min(usual, m.pages.Waited())
	}
	return max(2*usual, least)
}

// NotePage remembers how long the node has taken for a client's page.
func (p *Peer) NotePage(took time.Duration) { p.pages.Note(took) }

// AskPanel asks some members concurrently. It gives up on those that stay silent for a time, if they can be spared.
func AskPanel[T any](
	ctx context.Context, p *Panel, members []*Peer, patience time.Duration, ask func(context.Context, *Peer) (T, error),
) (responses []T, errs []error) {
	enough := func(responded []*Peer) bool { return p.Spares(Without(members, responded)...) }
	return AskEnough(ctx, members, enough, patience, ask)
}
