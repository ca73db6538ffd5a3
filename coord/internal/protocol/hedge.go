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

// SilentAfter is how long a replica with calls in flight may send nothing
// before others are asked instead.
const SilentAfter = 20 * time.Millisecond
