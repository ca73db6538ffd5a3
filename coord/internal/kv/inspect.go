package kv

import (
	"context"
	"errors"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/ring"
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
	token := ring.KeyToken(tenant, key)
	peers := v.Natural(token, t.ReplicationFactor)
	copies := make([]coord.Copy, len(peers))
	calls := make([]inspected, len(peers))
	responses := make(chan *inspected, len(peers)) // The channel has room for all calls, because Done must not block.
	deadline := time.Now().Add(x.options.ReadTimeout)
	if own, ok := ctx.Deadline(); ok && own.Before(deadline) {
		deadline = own
	}
	started := x.cluster.Clock.Now()
	for i, p := range peers {
		copies[i].Node = p.Node.ID
		call := &calls[i]
		call.at, call.responses = i, responses
		call.Call = v.Call(p, coord.CallRead, coord.Position{Token: token, Keyspace: t.Keyspace, Key: key})
		call.Deadline, call.Caller = deadline, call
		p.Sending(x.cluster.Clock.Now())
		p.Replica.Do(&call.Call)
	}
	// The loop awaits every replica's call even if ctx has ended, because a running call still uses its memory.
	for range peers {
		call := <-responses
		out := &copies[call.at]
		out.Took = time.Duration(x.cluster.Clock.Now() - started)
		peers[call.at].Responded(x.cluster.Clock.Now(), out.Took, false, call.Err)
		out.Err = call.Err
		if call.Err == nil {
			out.Version = call.Held
		}
	}
	if errors.Is(ctx.Err(), context.Canceled) {
		return nil, cluster.AbandonError(ctx)
	}
	relate(copies)
	return copies, nil
}

// relate compares each replica's version with the highest version, and sets Copy.Highest and Copy.Relation.
func relate(copies []coord.Copy) {
	var highest *coord.Head
	for i := range copies {
		h := &copies[i].Version.Head
		if copies[i].Err == nil && h.Exists() && (highest == nil || h.Compare(highest) > 0) {
			highest = h
		}
	}
	if highest == nil {
		return
	}
	for i := range copies {
		out := &copies[i]
		if out.Err != nil {
			continue
		}
		out.Highest = out.Version.Compare(highest) == 0
		if out.Relation = out.Version.Clock.Compare(highest.Clock); out.Relation == coord.After {
			// A lower version's vector clock can only seem later because the highest version's clock was pruned.
			out.Relation = coord.Concurrent
		}
	}
}

// inspected is one read of a replica that Executor.Inspect has started.
type inspected struct {
	coord.Call
	at        int // This is the replica's index in the result of Inspect.
	responses chan<- *inspected
}

// Done implements coord.Caller.
func (i *inspected) Done(*coord.Call) { i.responses <- i }
