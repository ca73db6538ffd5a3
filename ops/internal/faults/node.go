package faults

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// node wraps a storage node, and rejects all calls while stopped, as if connections were refused.
// The replica is not embedded, so that a new method cannot bypass the check.
type node struct {
	replica coord.Replica
	stopped *atomic.Bool
}

// stoppedError means that a call has had no effect, and may be sent again.
type stoppedError struct{}

func (stoppedError) Error() string { return "stopped on request" }
func (stoppedError) Unwrap() []error {
	return []error{coord.ErrReplicaRejected, coord.ErrReplicaUnavailable}
}

func (n *node) Unavailable() error {
	if n.stopped.Load() {
		return stoppedError{}
	}
	return n.replica.Unavailable()
}

func (n *node) Do(call *coord.Call) {
	if n.stopped.Load() {
		call.Finish(stoppedError{})
		return
	}
	// A storage node rejects writes sent over coord.MessageLifetime ago, which an injected clock jump would trigger.
	// Incarnation 0 turns that check off. This is safe for a call whose own deadline is the stricter bound.
	if !call.Deadline.IsZero() && time.Until(call.Deadline) < coord.MessageLifetime {
		call.Incarnation = 0
	}
	n.replica.Do(call)
}

func (n *node) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	if n.stopped.Load() {
		return nil, stoppedError{}
	}
	return n.replica.Ask(ctx, h, req)
}

func (n *node) Heartbeat() coord.Heartbeat { return n.replica.Heartbeat() }

func (n *node) Close() error { return n.replica.Close() }
