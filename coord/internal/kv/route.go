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
	attempt  uint32 // attempt counts the operation's restarts with a newer ring.

	peers      []*cluster.Peer // peers[i] is the node of ReplicaPlan.Targets[i].
	peersBuf   [protocol.MaxTargets]*cluster.Peer
	targetsBuf [protocol.MaxTargets]protocol.Target
	// clocks[i] is the uptime that peers[i] had reported before the operation chose its version (see Call.NodeClock).
	clocks [protocol.MaxTargets]cluster.NodeClock
	calls  []outCall // The spare capacity of calls is the memory for further calls.
}

// place chooses the key's rf replicas from v, orders them by preference, and stores the result in plan.
func (r *route) place(plan *protocol.ReplicaPlan, v *cluster.View, rf int, kind operationKind, now protocol.Instant) {
	var down [protocol.MaxTargets]error
	var p cluster.Placement
	v.Place(&p, r.keyspace, r.token, rf)
	r.peers = append(r.peersBuf[:0], p.Peers()...)
	cluster.Rank(r.peers, now, r.level, down[:])
	targets := r.targetsBuf[:len(r.peers)]
	for i, peer := range r.peers {
		targets[i] = protocol.Target{Node: peer.Node.ID, Down: down[i], Lag: peer.Repairs.Waited()}
		r.clocks[i] = peer.NodeClock()
	}
	asked := coord.Majority(rf)
	if kind == opRead {
		asked = protocol.Needed(r.level, rf)
	}
	plan.Place(v.Topology.Epoch, rf, targets, p.Sets(r.peers), cluster.HedgeAfter(r.peers, asked))
	// r.calls gets room for the usual maximum: one call to each replica in each of a read's three phases.
	if size := 3 * len(r.peers); cap(r.calls) < size {
		r.calls = make([]outCall, 0, size)
	}
}

// nextAttempt prepares the operation's restart with a newer ring. Calls in flight keep their memory.
func (r *route) nextAttempt() { r.attempt, r.calls = r.attempt+1, nil }

func (r *route) newCall() *outCall {
	n := len(r.calls)
	if n == cap(r.calls) {
		return new(outCall)
	}
	r.calls = r.calls[:n+1]
	return &r.calls[n]
}

// reset empties the route after all calls have ended.
func (r *route) reset() {
	clear(r.calls)
	clear(r.peersBuf[:])
	clear(r.targetsBuf[:])
	r.keyspace, r.attempt, r.peers, r.calls = "", 0, nil, r.calls[:0]
}
