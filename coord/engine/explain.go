package engine

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// Explain describes where a key is stored, and in which order its replicas
// would be asked now. It does not ask any of them.
func (c *Coordinator) Explain(ctx context.Context, tenant, key string, level coord.Level) (coord.Explanation, error) {
	if err := c.begin(); err != nil {
		return coord.Explanation{}, err
	}
	defer c.ended()
	v, t, err := c.awaitTenant(ctx, tenant, time.Time{})
	if err != nil {
		return coord.Explanation{}, err
	}
	if level == coord.LevelDefault {
		level = c.options.DefaultLevel
	}
	peers := v.natural(ring.KeyToken(tenant, key), t.ReplicationFactor)
	places := make(map[*peer]int, len(peers))
	for i, p := range peers {
		places[p] = i + 1
	}
	now := c.now()
	down := make([]error, len(peers))
	rank(peers, now, level, down)
	var ledger map[string]coord.HintBacklog
	if c.handoff != nil {
		ledger = c.handoff.ledger()
	}
	e := coord.Explanation{
		Epoch: v.topology.Epoch, Token: ring.KeyToken(tenant, key), ReplicationFactor: t.ReplicationFactor, Level: level,
		HedgeAfter: hedgeAfter(peers, needed(level, t.ReplicationFactor)),
	}
	best := bestMeans(peers)
	up := 0
	for i, p := range peers {
		if down[i] == nil {
			up++
		}
		e.Replicas = append(e.Replicas, coord.ExplainedReplica{
			Node: *v.topology.Node(p.node.ID), Place: places[p], Standing: p.standing(now, level, best, down[i]), Unavailable: down[i],
			Latency: time.Duration(p.mean.Load()), P95: time.Duration(p.p95.Load()),
			Outstanding: int(p.outstanding.Load()), Debt: ledger[p.node.ID],
		})
	}
	for _, l := range []coord.Level{coord.One, coord.Quorum, coord.All} {
		need := needed(l, t.ReplicationFactor)
		e.Levels = append(e.Levels, coord.ExplainedLevel{Level: l, Need: need, Met: up >= need})
	}
	return e, nil
}

// natural returns a key's replicas in the ring's order.
func (v *view) natural(token ring.Token, rf int) []*peer {
	var nodes [maxTargets]uint32
	var peers []*peer
	for _, n := range v.ring.Replicas(nodes[:0], token, min(rf, maxTargets)) {
		peers = append(peers, v.members[n])
	}
	return peers
}
