package protocol

import (
	"sync/atomic"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/mutant"
)

// UpdateRequest is one client's conditional operation. It gets its response once: with
// the result of the update that contains it, or earlier when its client leaves.
type UpdateRequest struct {
	Request  coord.UpdateRequest
	state    atomic.Uint32
	Callback func(coord.UpdateResult, error) // must not block
	// Turn is set if the request only stands in a queue for an update that has begun. It is
	// closed when that may continue.
	Turn chan struct{}
}

const (
	requestWaits uint32 = iota
	requestTaken        // its function has run, so it may take effect
	requestEnded
)

// Alone reports whether the request needs an update of its own, because it has an idempotency key.
func (t *UpdateRequest) Alone() bool { return t.Request.IdempotencyKey != "" }

// blockedBy reports whether the request must wait for a transaction.
func (t *UpdateRequest) blockedBy(found *coord.State) bool {
	return !t.Request.Locking && (found.Lock != nil || found.Priority.HoldsBack(t.Request.Since)) && mutant.Planted != mutant.EditsThrough
}

// take reports whether the function of the request may run. A request that got its response must
// not take effect later.
func (t *UpdateRequest) take() bool {
	return t.state.CompareAndSwap(requestWaits, requestTaken) || t.state.Load() == requestTaken || mutant.Planted == mutant.LateComers
}

// End responds to the client, unless it has left.
func (t *UpdateRequest) End(r coord.UpdateResult, err error) {
	if t.state.Swap(requestEnded) != requestEnded {
		t.Callback(r, err)
	}
}

// Leave responds to a client that does not wait any longer.
func (t *UpdateRequest) Leave(cause error) {
	switch t.state.Swap(requestEnded) {
	case requestWaits:
		t.Callback(coord.UpdateResult{}, &coord.WriteError{Outcome: coord.NotApplied, Err: cause})
	case requestTaken:
		t.Callback(coord.UpdateResult{}, &coord.WriteError{Outcome: coord.InDoubt, Err: cause})
	}
}
