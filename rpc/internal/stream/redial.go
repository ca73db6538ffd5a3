package stream

import (
	"context"
	"math/rand/v2"
	"time"
)

// Redial paces the attempts to connect to a process that cannot be reached. It is an
// exponential backoff with jitter. Need reduces the current delay to the minimum.
type Redial struct {
	shortest, longest, next time.Duration
	needed                  chan struct{} // holds a token when something needs the connection
}

// NewRedial returns a Redial with the given minimum and maximum delay.
func NewRedial(shortest, longest time.Duration) *Redial {
	return &Redial{shortest: shortest, longest: longest, next: shortest, needed: make(chan struct{}, 1)}
}

// Need reports that something needs the connection. It may be called from any
// goroutine, and does not wait.
func (r *Redial) Need() {
	select {
	case r.needed <- struct{}{}:
	default:
	}
}

// Pause waits before the next attempt, unless the last connection was used for
// longer than the maximum delay: then the next attempt is made at once.
func (r *Redial) Pause(ctx context.Context, lasted time.Duration) {
	if lasted > r.longest {
		r.next = r.shortest
		return
	}
	pause := r.next + rand.N(r.next/4)
	r.next = min(2*r.next, r.longest)
	soon, latest := time.NewTimer(r.shortest), time.NewTimer(pause)
	defer soon.Stop()
	defer latest.Stop()
	select {
	case <-soon.C:
	case <-ctx.Done():
		return
	}
	select {
	case <-r.needed:
	case <-latest.C:
	case <-ctx.Done():
	}
}
