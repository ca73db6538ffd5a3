package sim

import (
	"cmp"
	"testing"

	"github.com/pairdb/coordinator/coord"
)

// TestLocks runs the simulation with requests that lock and unlock keys as transactions do. A lock
// alone must be invisible in the history, and a request that it blocks must have no effect.
func TestLocks(t *testing.T) {
	chunk := runChunk(cmp.Or(*simSeed, 1), cmp.Or(*simSeed, *simRuns, 40), locks)
	for _, f := range chunk.failures[:min(len(chunk.failures), 3)] {
		t.Error(f.report("locks"))
	}
	t.Log(chunk)
}

func locks(w *swarm, d dice) {
	w.updates = d.pick(0.3, 0.7)
	w.locks = d.pick(0.2, 0.6)
}

// relock is the part of an UpdateFunc that concerns locks. It locks a key that is free, and otherwise
// unlocks it, together with the request's change unless that is rejected.
func (r *simRequest) relock(
	found *coord.State, change coord.Mutation, rejected bool,
) (_ coord.Mutation, unchanged bool) {
	switch {
	case !r.locking:
		r.s.violate(r.key, "lock", "the function of request #%d runs on a locked key", r.id)
	case found.Lock == nil:
		return coord.Mutation{
			Lock: &coord.Lock{ID: coord.TransactionID{1, byte(r.id), byte(r.id >> 8)}, Record: "record", Since: 1},
		}, true
	case !rejected:
		change.Unlock = true
		return change, false
	}
	return coord.Mutation{Unlock: true}, true
}
