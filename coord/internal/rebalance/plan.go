package rebalance

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/internal/topology"
	"github.com/pairdb/coordinator/ring"
)

// Plan estimates what a topology change would move, without changing anything.
func (r *Rebalancer) Plan(ctx context.Context, req coord.PlanRequest) (coord.Plan, error) {
	v := r.cluster.View()
	if v.Migration != nil {
		return coord.Plan{}, fmt.Errorf("%w: migration %s is in progress; plan again when it has ended",
			coord.ErrMigrationConflict, v.Migration.ID)
	}
	factors, err := r.metadata.ReplicationFactors(ctx)
	if err != nil {
		return coord.Plan{}, err
	}
	next, err := r.plannedTopology(&v.Topology, req, factors)
	if err != nil {
		return coord.Plan{}, err
	}
	after, err := next.NextRing()
	if err != nil {
		return coord.Plan{}, fmt.Errorf("plan: %w", err)
	}
	p := planning{
		r: r, v: v, factors: factors, m: next.Current(), after: after, nodes: map[string]*coord.PlanNode{},
		moves: map[coord.PlanMove]*coord.PlanMove{},
	}
	for _, r := range []*ring.Ring{v.Ring, after} {
		for _, n := range r.Nodes() {
			p.nodes[n.ID] = &coord.PlanNode{ID: n.ID}
		}
	}
	if len(factors) > 0 && after.Len() > 0 && v.Ring.Len() > 0 {
		if err := p.run(ctx); err != nil {
			return coord.Plan{}, err
		}
	}
	return p.plan(), nil
}

// plannedTopology returns t as it would be once the requested migration had begun.
// A removal is checked as in RemoveNode.
func (r *Rebalancer) plannedTopology(
	t *coord.Topology, req coord.PlanRequest, factors []int,
) (queued coord.Topology, err error) {
	m := coord.Migration{ID: "planned"}
	switch {
	case req.Zones:
		m.Kind = coord.MigrationZones
		queued, err = topology.Queue(t, m)
	case req.Add != nil:
		if err := topology.CheckNode(*req.Add); err != nil {
			return coord.Topology{}, err
		}
		if t.Node(req.Add.ID) != nil {
			return coord.Topology{}, fmt.Errorf("%w: %q is already a member", coord.ErrNodeInUse, req.Add.ID)
		}
		m.Kind = coord.MigrationAdd
		m.Node = req.Add.ID
		m.Joining = req.Add
		queued, err = topology.Queue(t, m)
	default:
		if t.Node(req.Remove) == nil {
			return coord.Topology{}, fmt.Errorf("%w: %q", coord.ErrNodeNotFound, req.Remove)
		}
		m.Kind = coord.MigrationRemove
		m.Node = req.Remove
		m.Force = req.How.Force
		m.AcceptLoss = req.How.AcceptLoss
		queued, err = r.queueRemoval(t, m, factors)
	}
	if err != nil {
		return coord.Topology{}, err
	}
	return topology.Begin(&queued, m.ID, time.Time{})
}

type planning struct {
	r       *Rebalancer
	v       *cluster.View
	factors []int // factors are the replication factors in use, in ascending order.
	m       *coord.Migration
	after   *ring.Ring
	made    coord.Plan
	nodes   map[string]*coord.PlanNode
	moves   map[coord.PlanMove]*coord.PlanMove // The keys of moves have only From and To.
	size    map[*cluster.Peer]float64          // size is each node's average number of bytes per key.
}

func (p *planning) run(ctx context.Context) error {
	most := slices.Max(p.factors)
	p.size = map[*cluster.Peer]float64{}
	described, errs := cluster.AskEnough(ctx, p.v.Members, cluster.AtLeast(1), protocol.MaintenanceStragglerWait,
		func(ctx context.Context, peer *cluster.Peer) (coord.NodeDescription, error) {
			return peer.Describe(ctx)
		})
	for i, who := range described {
		if errs[i] == nil && who.Keys > 0 {
			p.size[p.v.Members[i]] = float64(who.Bytes) / float64(who.Keys)
		}
	}
	ranges := ring.Ranges(p.v.Ring, most, p.after, most)
	replicaRanges := make([]cluster.ReplicaRange, len(ranges))
	for i := range ranges {
		replicaRanges[i] = cluster.ReplicaRange{
			Span: ranges[i].Span, Replicas: cluster.Pick(p.v.Members, ranges[i].Old),
		}
	}
	for i, responded := range p.v.Checksums(ctx, replicaRanges, "", nil) {
		if err := p.weigh(ctx, &ranges[i], replicaRanges[i].Replicas, responded); err != nil {
			return err
		}
	}
	return nil
}

// weigh adds one range to the estimate: each node's share and keys before and after the change, and the keys that move.
func (p *planning) weigh(
	ctx context.Context, r *ring.Range, replicas []*cluster.Peer, responded map[*cluster.Peer]coord.SpanChecksums,
) error {
	next := p.after.Nodes()
	for _, peer := range replicas {
		p.nodes[peer.Node.ID].ShareBefore += r.Share() / float64(len(r.Old))
	}
	for _, n := range r.New {
		p.nodes[next[n].ID].ShareAfter += r.Share() / float64(len(r.New))
	}
	for _, keyspace := range cluster.KeyspacesOf(responded) {
		tenant, err := p.r.cluster.Tenants.OfKeyspace(ctx, p.v, keyspace)
		if err != nil {
			return err
		}
		if tenant == nil {
			continue
		}
		rf := tenant.ReplicationFactor
		keys, _ := cluster.CompareChecksums(responded, replicas, keyspace)
		var size float64
		for _, peer := range cluster.First(replicas, rf) {
			p.nodes[peer.Node.ID].KeysBefore += keys
			size = max(size, p.size[peer])
		}
		for _, n := range r.New[:min(rf, len(r.New))] {
			p.nodes[next[n].ID].KeysAfter += keys
		}
		for _, m := range p.movesOf(r, replicas, rf) {
			m.Keys += keys
			m.Bytes += int64(size * float64(keys))
		}
	}
	// A range that changes replicas counts as moved even if the range has no keys.
	moves := map[*coord.PlanMove]bool{}
	for _, rf := range p.factors {
		for _, m := range p.movesOf(r, replicas, rf) {
			moves[m] = true
		}
	}
	for m := range moves {
		m.Ranges++
	}
	if len(moves) > 0 || len(r.Old) != len(r.New) {
		p.made.Ranges++
	}
	return nil
}

func (p *planning) plan() coord.Plan {
	for _, m := range p.moves {
		p.made.Moves = append(p.made.Moves, *m)
		p.made.Keys += m.Keys
		p.made.Bytes += m.Bytes
	}
	slices.SortFunc(p.made.Moves, func(a, b coord.PlanMove) int {
		return cmp.Or(cmp.Compare(a.From, b.From), cmp.Compare(a.To, b.To))
	})
	for _, n := range p.nodes {
		p.made.Nodes = append(p.made.Nodes, *n)
	}
	slices.SortFunc(p.made.Nodes, func(a, b coord.PlanNode) int { return cmp.Compare(a.ID, b.ID) })
	return p.made
}

// movesOf returns the moves to the nodes that gain a range at a replication factor. Their source is the first of the
// old replicas that is not lost, or else the first.
func (p *planning) movesOf(r *ring.Range, replicas []*cluster.Peer, rf int) (moves []*coord.PlanMove) {
	old := nodeNames(cluster.First(replicas, rf))
	surviving := slices.IndexFunc(old, func(id string) bool { return !topology.Lost(p.m, id) })
	for _, n := range r.New[:min(rf, len(r.New))] {
		move := coord.PlanMove{From: old[max(surviving, 0)], To: p.after.Nodes()[n].ID}
		if !slices.Contains(old, move.To) {
			p.moves[move] = cmp.Or(p.moves[move], &move)
			moves = append(moves, p.moves[move])
		}
	}
	return moves
}
