package kv

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// Explain describes where a key is stored, and in which order the replicas would be asked now. No replica is asked.
func (x *Executor) Explain(ctx context.Context, tenant, key string, level coord.Level) (coord.Explanation, error) {
	if err := x.cluster.InFlight.Begin(); err != nil {
		return coord.Explanation{}, err
	}
	defer x.cluster.InFlight.End()

	v, t, err := x.cluster.Tenants.Await(ctx, tenant, time.Time{})
	if err != nil {
		return coord.Explanation{}, err
	}
	level = cmp.Or(level, x.options.DefaultLevel)

	// Rank sorts the replicas as a request would. A replica's Place refers to the order on the ring.
	token := t.Token(key)
	peers := v.Natural(token, t.ReplicationFactor)
	ringOrder := slices.Clone(peers)
	now := x.cluster.Clock.Now()
	down := make([]error, len(peers))
	cluster.Rank(peers, now, level, down)

	backlogs := x.handoff.Backlogs()
	e := coord.Explanation{
		Epoch:             v.Topology.Epoch,
		Token:             token,
		PartitionBy:       t.PartitionBy,
		ReplicationFactor: t.ReplicationFactor,
		Level:             level,
		HedgeAfter:        cluster.HedgeAfter(peers, protocol.Needed(level, t.ReplicationFactor)),
	}

	best := cluster.BestMeans(peers)
	votes := v.Votes(x.cluster.NodeStates(v, nil))
	for _, p := range peers {
		readFault, writeFault := votes.Fault(p, e.Token)
		e.Replicas = append(e.Replicas, coord.ExplainedReplica{
			Node:        *v.Topology.Node(p.Node.ID),
			Place:       slices.Index(ringOrder, p) + 1,
			Standing:    p.Standing(now, level, best, writeFault),
			Unavailable: writeFault,
			ServesReads: readFault == nil && writeFault != nil,
			Latency:     time.Duration(p.Mean.Load()),
			P95:         time.Duration(p.P95.Load()),
			Outstanding: int(p.Outstanding.Load()),
			Backlog:     backlogs[p.Node.ID],
		})
	}

	// The explanation also tells which consistency levels the replicas could meet now.
	for _, l := range []coord.Level{coord.One, coord.Quorum, coord.All} {
		_, met := votes.Meet(t.Keyspace, e.Token, t.ReplicationFactor, l)
		e.Levels = append(e.Levels, coord.ExplainedLevel{
			Level: l, Need: protocol.Needed(l, t.ReplicationFactor), Met: met,
		})
	}
	return e, nil
}

// Reachable reports whether a quorum of a key's replicas is expected to respond. It is true if that is unknown.
func (x *Executor) Reachable(tenant, key string) bool {
	v, t, ok := x.cluster.Tenants.Ready(context.Background(), tenant)
	return !ok || v.Reachable(t, key, x.cluster.Clock.Now())
}

// Home is cluster.Cluster.Home.
func (x *Executor) Home(tenant string) (cluster.Home, cluster.HomeState) {
	return x.cluster.Home(tenant)
}

// Trips returns the expected round trips to the faster majority of a key's replicas.
func (x *Executor) Trips(tenant, key string) protocol.Trips {
	v, t, ok := x.cluster.Tenants.Ready(context.Background(), tenant)
	if !ok {
		return cluster.Trips(nil, 0, 0)
	}
	peers := v.Natural(t.Token(key), t.ReplicationFactor)
	var down [protocol.MaxTargets]error
	cluster.Rank(peers, x.cluster.Clock.Now(), coord.Quorum, down[:])
	majority := coord.Majority(t.ReplicationFactor)
	return cluster.Trips(peers, majority, t.ReplicationFactor-majority)
}
