package kv

import (
	"context"
	"errors"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
)

// Inspect reads a key from each replica, in the ring's order, and changes and repairs nothing. Inspect waits for all
// replicas, up to the read timeout or the deadline of ctx.
func (x *Executor) Inspect(ctx context.Context, tenant, key string) ([]coord.Copy, error) {
	if err := x.cluster.InFlight.Begin(); err != nil {
		return nil, err
	}
	defer x.cluster.InFlight.End()

	v, t, err := x.cluster.Tenants.Await(ctx, tenant, time.Time{})
	if err != nil {
		return nil, err
	}
	position := coord.Position{Token: t.Token(key), Keyspace: t.Keyspace, Key: key}
	peers := v.Natural(position.Token, t.ReplicationFactor)
	deadline := time.Now().Add(x.options.ReadTimeout)
	if callerDeadline, ok := ctx.Deadline(); ok && callerDeadline.Before(deadline) {
		deadline = callerDeadline
	}

	copies := x.readCopies(v, peers, position, deadline)
	// A passed deadline is no failure, because the copies then show which replicas have not responded.
	if errors.Is(ctx.Err(), context.Canceled) {
		return nil, cluster.AbandonError(ctx)
	}
	relate(copies)
	return copies, nil
}

// readCopies reads a key from all peers at once, and returns each peer's version or error, in the order of peers.
func (x *Executor) readCopies(
	v *cluster.View, peers []*cluster.Peer, key coord.Position, deadline time.Time,
) []coord.Copy {
	copies := make([]coord.Copy, len(peers))
	calls := make([]inspectCall, len(peers))
	responses := make(chan *inspectCall, len(peers)) // The channel has room for all calls, because Done must not block.

	started := x.cluster.Clock.Now()
	for i, peer := range peers {
		copies[i].Node = peer.Node.ID
		call := &calls[i]
		*call = inspectCall{Call: v.Call(peer, coord.CallRead, key), index: i, responses: responses}
		call.Deadline = deadline
		call.Caller = call
		peer.Sending(x.cluster.Clock.Now())
		peer.Replica.Do(&call.Call)
	}

	// The loop awaits every call even if the caller has left. A peer counts a call as outstanding until Responded.
	for range peers {
		call := <-responses
		out := &copies[call.index]
		out.Took = time.Duration(x.cluster.Clock.Now() - started)
		// With false, the call stays out of the latency estimates by which requests rank replicas and hedge.
		peers[call.index].Responded(x.cluster.Clock.Now(), out.Took, false, call.Err)
		out.Err = call.Err
		if call.Err == nil {
			out.Version = call.Held
		}
	}
	return copies
}

// relate compares each replica's version with the highest version, and sets Copy.Highest and Copy.Relation.
func relate(copies []coord.Copy) {
	var highest *coord.Head
	for i := range copies {
		h := &copies[i].Version.Head
		hasVersion := copies[i].Err == nil && h.Exists()
		if hasVersion && (highest == nil || h.Compare(highest) > 0) {
			highest = h
		}
	}
	if highest == nil {
		// No replica has reported a version to compare with.
		return
	}

	for i := range copies {
		out := &copies[i]
		if out.Err != nil {
			continue
		}
		out.Highest = out.Version.Compare(highest) == 0
		out.Relation = out.Version.Clock.Compare(highest.Clock)
		if out.Relation == coord.After {
			// A lower version's vector clock can only seem later because the highest version's clock was pruned.
			out.Relation = coord.Concurrent
		}
	}
}

// inspectCall is one read of a replica that Executor.Inspect has started.
type inspectCall struct {
	coord.Call
	index     int // index is the replica's index in the result of Inspect.
	responses chan<- *inspectCall
}

// Done implements coord.Caller.
func (c *inspectCall) Done(*coord.Call) { c.responses <- c }
