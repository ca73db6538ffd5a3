package txn

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/mutant"
)

const (
	// graceTrips is how many round trips a request waits before it claims its keys, and before
	// it suspects that the owner of a lock has died.
	graceTrips = 8
	// claimTrips is how many round trips a claim lasts at least.
	claimTrips = 4
	// minTrip is the shortest result of Store.Trip.
	minTrip = 2 * time.Millisecond
)

// obstacle returns the oldest lock or claim in the way, or 0.
func (t *transaction) obstacle() (oldest coord.Since) {
	for _, k := range t.keys {
		if k.obstacle != 0 && (oldest == 0 || k.obstacle < oldest) {
			oldest = k.obstacle
		}
	}
	return oldest
}

// wait pauses, and looks at the keys again. It first unlocks them if it waits for an older request,
// which may be waiting for this one.
func (t *transaction) wait() error {
	if !t.waited {
		t.m.count(&t.m.stats.Waits, 1)
	}
	t.waited, t.heldUp = true, true
	if t.obstacle() <= t.since && slices.ContainsFunc(t.keys, func(k *key) bool { return k.locked }) && mutant.Planted != mutant.HoldsOn {
		t.release(nil)
	}
	if !backoff.Sleep(t.ctx, rand.N(t.trip())) {
		return cluster.AbandonError(t.ctx)
	}
	return t.check(time.Time{})
}

// claiming adds the transaction's claim to the options of a read, if it is old enough. The claim
// must last until the next read, however many keys there are.
func (t *transaction) claiming(options protocol.ReadOptions) protocol.ReadOptions {
	age := time.Since(t.began)
	if age < graceTrips*minTrip || mutant.Planted == mutant.NoClaims {
		return options
	}
	if trip := t.trip(); age >= graceTrips*trip {
		options.Priority = coord.Priority{Since: t.since, Exclusive: true}
		options.PriorityFor = max(claimTrips*trip, 2*(t.collectTook+t.checkTook))
		if mutant.Planted == mutant.ShortClaims {
			options.PriorityFor = claimTrips * trip
		}
	}
	return options
}
