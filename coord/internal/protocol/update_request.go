package protocol

import (
	"sync/atomic"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/guard"
)

// UpdateRequest is one client's conditional operation. The request gets exactly one response: the result of the
// Update that contains the request, or an earlier error when the client leaves.
type UpdateRequest struct {
	Request  coord.UpdateRequest
	state    atomic.Uint32
	Callback func(coord.UpdateResult, error) // Callback receives the request's one response, and must not block.
	// Turn is set if the request is only a placeholder in the key's queue, for an update that has already begun.
	// Turn is closed when that update may continue.
	Turn chan struct{}
	// Gated is set if the request only prepares a round for a later request (see Update.Join).
	Gated bool
	// Guard is that of the request's context, or nil.
	Guard guard.Guard
}

// Check fails if the request may not reach a tenant.
func (t *UpdateRequest) Check(tenant *coord.Tenant) error {
	if t.Guard == nil {
		return nil
	}
	return t.Guard.Check(tenant)
}

const (
	requestWaits uint32 = iota
	requestTaken        // The request's function has run, so the request may take effect.
	requestEnded
)

// Alone reports whether the request has an idempotency key or a fence, and so cannot share an Update with others.
func (t *UpdateRequest) Alone() bool { return t.Request.IdempotencyKey != "" || t.Request.Fence != 0 }

// blockedBy reports whether the request must wait for a transaction.
func (t *UpdateRequest) blockedBy(found *coord.State) bool {
	return !t.Request.Locking && (found.Lock != nil || found.Priority.HoldsBack(t.Request.Since))
}

// take reports whether the request's UpdateFunc may run, which it must not once the client has had a response.
func (t *UpdateRequest) take() bool {
	return t.state.CompareAndSwap(requestWaits, requestTaken) || t.state.Load() == requestTaken
}

// End responds to the client, unless the client has left.
func (t *UpdateRequest) End(r coord.UpdateResult, err error) {
	if t.state.Swap(requestEnded) != requestEnded {
		t.Callback(r, err)
	}
}

// Leave responds with an error to a client that stops waiting. The outcome is in doubt if the function has run.
func (t *UpdateRequest) Leave(cause error) {
	switch t.state.Swap(requestEnded) {
	case requestWaits:
		t.Callback(coord.UpdateResult{}, &coord.WriteError{Outcome: coord.NotApplied, Err: cause})
	case requestTaken:
		t.Callback(coord.UpdateResult{}, &coord.WriteError{Outcome: coord.InDoubt, Err: cause})
	}
}
