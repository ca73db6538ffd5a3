package protocol

import (
	"sync/atomic"
	"time"
)

// hedgeBudget limits hedged calls to 5 % of all operations, so that slow
// replicas do not lead to more load on all of them. Each operation earns a
// twentieth of a hedge. At most hedgeBurst can be saved up.
type hedgeBudget struct{ credit atomic.Int64 }

const (
	hedgeCost = 20
	// MaxHedges is how many hedges a budget can save up.
	MaxHedges  = 100
	hedgeBurst = MaxHedges * hedgeCost
)

// newHedgeBudget returns a budget with hedges saved up. It is safe for concurrent use.
func newHedgeBudget(hedges int) *hedgeBudget {
	b := new(hedgeBudget)
	b.credit.Store(int64(hedges) * hedgeCost)
	return b
}

// earn credits the budget with one operation.
func (b *hedgeBudget) earn() {
	if b.credit.Load() < hedgeBurst {
		b.credit.Add(1)
	}
}

func (b *hedgeBudget) take() bool {
	if b.credit.Add(-hedgeCost) < 0 {
		b.credit.Add(hedgeCost)
		return false
	}
	return true
}

// A silent replica must cost little more than one that refuses connections. So every phase
// hedges until it has enough responses (Dean and Barroso, "The Tail at Scale", 2013), and
// waits only for a limited time for replicas that its quorum does not need.
const (
	// SilentAfter is how long a replica with calls in flight may send nothing
	// before others are asked instead.
	SilentAfter = 20 * time.Millisecond
	// preemptedWait is how long a phase that a replica has preempted waits for the other
	// replicas, before it competes for a ballot.
	preemptedWait = 100 * time.Millisecond
	// RequestStragglerWait is how long a client's request waits for nodes that it can do without.
	RequestStragglerWait = 400 * time.Millisecond
	// MaintenanceStragglerWait is the same for repairs and migrations, which should not
	// leave out a node that is only slow.
	MaintenanceStragglerWait = time.Second
)

// nextHedge returns when a phase that has just hedged does so again. The replicas that it
// waits for count as silent by then, so that hedge needs no budget.
func nextHedge(now Instant, hedgeAfter time.Duration) Instant {
	return now.Add(max(hedgeAfter, SilentAfter))
}

// countdown is the end of a wait. It is 0 while nothing waits.
type countdown Instant

// lasts starts a wait of length d unless one has begun, and reports whether it goes on.
func (c *countdown) lasts(now Instant, d time.Duration) bool {
	if *c == 0 {
		*c = countdown(now.Add(d))
	}
	if now < Instant(*c) {
		return true
	}
	*c = 0
	return false
}

// end returns when the wait is over, or Never.
func (c countdown) end() Instant {
	if c == 0 {
		return Never
	}
	return Instant(c)
}
