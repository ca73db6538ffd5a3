package kv

import (
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/ring"
)

// route holds the replicas of an operation's key, and the memory for calls to these replicas.
// The memory is reused together with the operation.
type route struct {
	keyspace string
	token    ring.Token
	level    coord.Level
	restarts uint32 // restarts counts the operation's restarts with a newer ring.
	placer   cluster.RoundPlacer

	peers      []*cluster.Peer // peers[i] is the node of ReplicaPlan.Targets[i].
	peersBuf   [protocol.MaxTargets]*cluster.Peer
	targetsBuf [protocol.MaxTargets]protocol.Target
	// clocks[i] is the uptime that peers[i] had reported before the operation chose its version (see Call.NodeClock).
	clocks [protocol.MaxTargets]cluster.NodeClock
	calls  []replicaCall // The spare capacity of calls is the memory for further calls.
}

// place chooses the key's rf replicas from v, orders them by preference, and stores the result in plan.
func (r *route) place(plan *protocol.ReplicaPlan, v *cluster.View, rf int, kind operationKind, now protocol.Instant) {
	r.placer = cluster.RoundPlacer{View: v, Token: r.token, ReplicationFactor: rf}

	var down [protocol.MaxTargets]error
	var p cluster.Placement
	v.Place(&p, r.keyspace, r.token, rf)
	r.peers = append(r.peersBuf[:0], p.Peers()...)
	cluster.Rank(r.peers, now, r.level, down[:])

	// The time after which a call is hedged depends on the replicas that are asked first.
	asked := coord.Majority(rf)
	if kind == opRead {
		asked = protocol.Needed(r.level, rf)
	}
	spare := rf - protocol.Needed(max(r.level, coord.Quorum), rf) // Paxos needs a quorum even at level one.
	trips := cluster.Trips(r.peers, asked, spare)

	targets := r.targetsBuf[:len(r.peers)]
	for i, peer := range r.peers {
		targets[i] = protocol.Target{Node: peer.Node.ID, Down: down[i], Lag: peer.Repairs.Waited()}
		r.clocks[i] = peer.NodeClock()
	}
	plan.Place(v.Topology.Epoch, rf, targets, p.Sets(r.peers), trips)
	r.noteStalled(plan, now)

	// r.calls gets room for one call to each replica in each of a read's three phases.
	if size := 3 * len(r.peers); cap(r.calls) < size {
		r.calls = make([]replicaCall, 0, size)
	}
}

// noteStalled marks the plan's replicas that straggle now.
func (r *route) noteStalled(plan *protocol.ReplicaPlan, now protocol.Instant) {
	for i, peer := range r.peers {
		plan.Targets[i].Stalled = r.straggles(plan, peer, now)
	}
}

// straggles reports whether the disk of a replica is much slower than the plan expects.
func (r *route) straggles(plan *protocol.ReplicaPlan, peer *cluster.Peer, now protocol.Instant) bool {
	return peer.Straggles(now, r.level, plan.DurableTrip())
}

// restart prepares the operation's restart with a newer ring. Calls in flight keep their memory.
func (r *route) restart() {
	r.restarts++
	r.calls = nil
}

// newCall returns the memory for a call. r.calls never grows, because calls in flight point into it.
func (r *route) newCall() *replicaCall {
	n := len(r.calls)
	if n == cap(r.calls) {
		return new(replicaCall)
	}
	r.calls = r.calls[:n+1]
	return &r.calls[n]
}

// reset empties the route after all calls have ended.
func (r *route) reset() {
	clear(r.calls)
	clear(r.peersBuf[:])
	clear(r.targetsBuf[:])
	r.keyspace = ""
	r.restarts = 0
	r.placer = cluster.RoundPlacer{}
	r.peers = nil
	r.calls = r.calls[:0]
}
