package protocol

import (
	"sync/atomic"
	"time"
)

// hedgeBudget limits hedged calls to 5 % of all operations, so that slow replicas do not cause more load on all
// replicas. Each operation earns one credit, a hedge costs hedgeCost, and at most hedgeBurst credits can be saved up.
type hedgeBudget struct{ credit atomic.Int64 }

const (
	hedgeCost = 20
	// MaxHedges is how many hedged calls a coordinator can save up for a burst (see hedgeBudget).
	MaxHedges  = 100
	hedgeBurst = MaxHedges * hedgeCost
)

// newHedgeBudget returns a budget with the given number of hedges saved up. The budget is safe for concurrent use.
func newHedgeBudget(hedges int) *hedgeBudget {
	b := new(hedgeBudget)
	b.credit.Store(int64(hedges) * hedgeCost)
	return b
}

// earn credits one operation to the budget that limits hedged calls to a share of all operations.
func (b *hedgeBudget) earn() {
	if b.credit.Load() < hedgeBurst {
		b.credit.Add(1)
	}
}

// take pays for one hedged call, and reports false if the budget is used up.
func (b *hedgeBudget) take() bool {
	left := b.credit.Add(-hedgeCost)
	if left < 0 {
		b.credit.Add(hedgeCost)
		return false
	}
	return true
}

// A silent replica must cost little more than a replica that refuses connections. So every phase hedges (asks a
// further replica) until enough replicas have responded (Dean and Barroso, "The Tail at Scale", 2013). A phase waits
// only for a limited time for replicas that the quorum does not need.
const (
	// SilentAfter is how long a replica with calls in flight may send nothing before other replicas are asked instead.
	SilentAfter = 20 * time.Millisecond
	// minPreemptedWait is the preemptedWait with fast disks.
	minPreemptedWait = 100 * time.Millisecond
	// RequestStragglerWait is how long a client's request waits for nodes whose responses are not essential.
	RequestStragglerWait = 400 * time.Millisecond
	// MaintenanceStragglerWait is how long repairs and migrations wait for nodes whose responses are not essential.
	// Such work should not leave out a node that is only slow.
	MaintenanceStragglerWait = time.Second
)

// preemptedWait returns how long a phase waits for the other replicas after one replica has rejected the phase's
// version because of a Paxos promise or a full disk. Then the operation stops waiting, and deals with that cause.
func (p *ReplicaPlan) preemptedWait() time.Duration { return max(minPreemptedWait, p.durableTrip) }

// nextHedge returns when a phase that has just hedged asks a further replica. By then the replicas already asked have
// been silent for SilentAfter, so that call is exempt from the limit on hedges (hedgeBudget).
func nextHedge(now Instant, hedgeAfter time.Duration) Instant {
	return now.Add(max(hedgeAfter, SilentAfter))
}

// hedgeTimer schedules the hedged calls of a read or a write.
type hedgeTimer struct {
	at     Instant // at is when one more replica is asked, or Never.
	exempt bool    // exempt is set if that call needs no budget, because a replica counts as silent by then.
}

// fire reports whether the hedged call that is due may be made now, and sets the timer again.
func (t *hedgeTimer) fire(budget *hedgeBudget, now Instant, hedgeAfter time.Duration) (allowed bool) {
	if !t.exempt {
		paid := budget.take()
		if !paid {
			// The call is only postponed. Without it, a silent replica would hold the operation until its deadline.
			*t = hedgeTimer{at: now.Add(SilentAfter), exempt: true}
			return false
		}
	}
	*t = hedgeTimer{at: nextHedge(now, hedgeAfter), exempt: true}
	return true
}

// countdown is a timer in a state machine: the instant at which a wait ends, or 0 if no wait has begun.
type countdown Instant

// run starts a wait of length d unless a wait has begun, and reports whether the wait goes on. A countdown that has
// ended is reset, so the next call starts another wait.
func (c *countdown) run(now Instant, d time.Duration) (waiting bool) {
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
