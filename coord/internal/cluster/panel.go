package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/ring"
)

// division is a coord.Division with the replicas of each part.
type division struct {
	*coord.Division
	sets []replicaSet
}

// replicaSet has the nodes that can take part in a reading of some keys, and how many of them it needs.
//
// While the keys move, a version is committed only if majorities of both their current and their future replicas have
// it. Only the nodes that are in both sets, and have lost nothing, have all keys and count for both.
type replicaSet struct {
	nodes  []*Peer
	need   int
	moving bool
}

// divisionOf returns the division for a tenant.
func (v *View) divisionOf(t *coord.Tenant) *division {
	scope := v.scopeOf(t.Keyspace, t.ReplicationFactor, ring.Everything())
	factors := [2]int{scope.rf, scope.nextRF}
	d, known := v.divisions.Load(factors)
	if !known {
		d, _ = v.divisions.LoadOrStore(factors, v.divide(scope))
	}
	return d.(*division)
}

func (v *View) divide(scope scanScope) *division {
	next, _ := v.future()
	tokens := slices.AppendSeq(slices.Collect(scope.parts(v.Ring)), scope.parts(next))
	tokens = append(tokens, 0)
	slices.Sort(tokens)

	var d division
	var starts []ring.Token
	var parts []coord.Part
	byNodes := map[string]coord.Part{}
	for _, token := range slices.Compact(tokens) {
		set := v.replicaSetAt(scope, token)
		name := fmt.Sprint(set.need, set.moving)
		for _, p := range set.nodes {
			name += "\x00" + p.Node.ID
		}
		part, known := byNodes[name]
		if !known {
			part = coord.Part(len(d.sets))
			byNodes[name] = part
			d.sets = append(d.sets, set)
		}
		if len(parts) == 0 || parts[len(parts)-1] != part {
			starts = append(starts, token)
			parts = append(parts, part)
		}
	}
	d.Division = coord.NewDivision(starts, parts)
	return &d
}

func (v *View) replicaSetAt(scope scanScope, token ring.Token) replicaSet {
	current := Pick(v.Members, v.Ring.Replicas(nil, token, scope.rf))
	set := replicaSet{nodes: slices.Clone(v.intact(current)), need: min(coord.Majority(scope.rf), len(current))}
	if scope.nextRF != 0 {
		next, members := v.future()
		future := Pick(members, next.Replicas(nil, token, scope.nextRF))
		set.nodes = slices.DeleteFunc(set.nodes, func(p *Peer) bool { return !slices.Contains(future, p) })
		set.need = max(set.need, min(coord.Majority(scope.nextRF), len(future)))
		set.moving = len(set.nodes) < max(len(current), len(future))
	}
	set.need = max(set.need, 1)
	slices.SortFunc(set.nodes, func(a, b *Peer) int { return cmp.Compare(a.Node.ID, b.Node.ID) })
	return set
}

// PanelRequest describes the keys of a reading, and what it has learned of the nodes.
type PanelRequest struct {
	Tenant *coord.Tenant
	// The keys lie in Spans, or are among Keys.
	Spans []ring.Span
	Keys  []coord.Position
	// Spread chooses among equal nodes, so that they share the load, and a range keeps its executor.
	Spread ring.Token

	Shunned []*Peer         // Shunned are asked only if no other node will do.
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

// ErrMoving means that a reading needs a replica which a migration is still filling.
var ErrMoving = errors.New("too few replicas have all keys while these move")

// Panel chooses the nodes of a try. It fails with a *coord.QuorumError or ErrMoving, or with coord.ErrIndexIncomplete
// if nodes that are building an index would complete it.
func (v *View) Panel(req *PanelRequest) (*Panel, error) {
	d := v.divisionOf(req.Tenant)
	p := &Panel{View: v, Division: d.Division, sets: d.sets, parts: d.partsOf(req), healthy: v.rankMembers(req)}
	chosen := make([]*Peer, 0, coord.MaxReplicationFactor)
	for _, part := range p.parts {
		set := &d.sets[part]
		chosen = chosen[:0]
		for _, node := range p.healthy {
			if slices.Contains(set.nodes, node) {
				chosen = append(chosen, node)
			}
		}
		executor := slices.IndexFunc(chosen, func(node *Peer) bool { return req.Unfit[node] == nil })
		if len(chosen) < set.need || executor < 0 {
			return nil, set.failure(req, chosen)
		}

		m := p.member(chosen[executor])
		m.Executes = append(m.Executes, part)
		m.Parts = append(m.Parts, part)
		for _, voucher := range slices.Delete(chosen, executor, executor+1)[:set.need-1] {
			m := p.member(voucher)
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

// partsOf returns the sorted parts with the keys of a request.
func (d *division) partsOf(req *PanelRequest) []coord.Part {
	if len(d.sets) == 1 {
		return d.Parts
	}
	needed := make([]bool, len(d.sets))
	for _, span := range req.Spans {
		for _, part := range d.Parts[d.StretchOf(span.First) : d.StretchOf(span.Last)+1] {
			needed[part] = true
		}
	}
	for _, key := range req.Keys {
		needed[d.PartOf(key.Token)] = true
	}

	var parts []coord.Part
	for part := range needed {
		if needed[part] {
			parts = append(parts, coord.Part(part))
		}
	}
	return parts
}

// failure returns why some healthy nodes of the set cannot serve a request.
func (s *replicaSet) failure(req *PanelRequest, healthy []*Peer) error {
	building := slices.DeleteFunc(slices.Clone(s.nodes), func(p *Peer) bool {
		return !errors.Is(cmp.Or(req.Failed[p], req.Unfit[p]), coord.ErrIndexIncomplete)
	})
	switch {
	case s.moving:
		return ErrMoving
	case len(building) > 0 && len(Union(building, healthy)) >= s.need:
		return coord.ErrIndexIncomplete
	}

	errs := make([]error, len(s.nodes))
	for i, p := range s.nodes {
		errs[i] = cmp.Or(req.Failed[p], p.Unavailable())
		if errs[i] == nil && len(healthy) >= s.need {
			errs[i] = req.Unfit[p]
		}
	}
	return quorumError("list keys", s.nodes, s.need, s.nodes, errs)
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
		if slices.Contains(req.Shunned, p) {
			standing = coord.Down
		}
		standings[p] = standing
	}
	slices.SortStableFunc(ranked, func(a, b *Peer) int { return cmp.Compare(standings[a], standings[b]) })
	return ranked
}

// Spares reports whether another panel could do without some nodes.
func (p *Panel) Spares(nodes ...*Peer) bool {
	others := Without(p.healthy, nodes)
	return !slices.ContainsFunc(p.parts, func(part coord.Part) bool {
		return Common(p.sets[part].nodes, others) < p.sets[part].need
	})
}

// Replicas returns all nodes of the panel's parts, chosen or not.
func (p *Panel) Replicas() []*Peer {
	all := map[*Peer]bool{}
	for _, part := range p.parts {
		for _, node := range p.sets[part].nodes {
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
func (p *Panel) Patience() time.Duration {
	// If even the fastest node is slow, the cause is load, and asking more nodes would add to that.
	usual := p.Members[0].pages.Waited()
	for _, m := range p.Members[1:] {
		usual = min(usual, m.pages.Waited())
	}
	return max(2*usual, protocol.RequestStragglerWait/8)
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
