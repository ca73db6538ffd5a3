package stream

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord/backoff"
)

// Redial paces the attempts to connect to a process that cannot be reached, by exponential backoff with jitter.
// Need reduces the current delay to the minimum.
type Redial struct {
	delays backoff.Backoff
	needed Signal // needed is signalled when something needs the connection.
}

// NewRedial returns a Redial with the given minimum and maximum delay.
func NewRedial(shortest, longest time.Duration) *Redial {
	return &Redial{delays: backoff.Backoff{First: shortest, Limit: longest}, needed: make(Signal, 1)}
}

// Need reports that something needs the connection. Need may be called from any goroutine, and does not wait.
func (r *Redial) Need() { r.needed.Notify() }

// Pause waits before the next attempt, unless the last connection was used for
// longer than the maximum delay: then the next attempt is made at once.
func (r *Redial) Pause(ctx context.Context, lasted time.Duration) {
	if lasted > r.delays.Limit {
		r.delays.Reset()
	} else if backoff.Sleep(ctx, r.delays.First) {
		backoff.Wait(ctx, r.delays.Next()-r.delays.First, r.needed)
	}
}
