package txn

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

const (
	// graceTrips is how many round trips a request waits before claiming a key ahead of later requests
	// (coord.Priority), and before suspecting that the owner of a lock has died.
	graceTrips = 8
	// claimTrips is the least number of round trips for which replicas remember a waiting request's claim on a key.
	claimTrips = 4
	// minTrip is the shortest result of Store.Trip.
	minTrip = 2 * time.Millisecond
)

// obstacle returns the start time of the oldest request that has locked one of t's keys or waits ahead of t, or 0.
func (t *transaction) obstacle() (oldest coord.Since) {
	for _, k := range t.keys {
		if k.obstacle != 0 && (oldest == 0 || k.obstacle < oldest) {
			oldest = k.obstacle
		}
	}
	return oldest
}

// wait pauses, and then reads the keys again. A transaction that waits for a request that began earlier first unlocks
// all keys, because that request may be waiting for this transaction.
func (t *transaction) wait() error {
	if !t.waited {
		t.m.count(&t.m.stats.Waits, 1)
	}
	t.waited, t.heldUp = true, true
	if t.obstacle() <= t.since && slices.ContainsFunc(t.keys, func(k *key) bool { return k.locked }) {
		t.release(nil)
	}
	if !backoff.Sleep(t.ctx, rand.N(t.trip())) {
		return cluster.AbandonError(t.ctx)
	}
	return t.check(time.Time{})
}

// claiming makes a read claim its key ahead of later requests (coord.Priority), once the transaction has run for
// graceTrips round trips. The claim must last until the next read, however many keys there are.
func (t *transaction) claiming(options protocol.ReadOptions) protocol.ReadOptions {
	age := time.Since(t.began)
	if age < graceTrips*minTrip {
		return options
	}
	if trip := t.trip(); age >= graceTrips*trip {
		options.Priority = coord.Priority{Since: t.since, Exclusive: true}
		options.PriorityFor = max(claimTrips*trip, 2*(t.collectTook+t.checkTook))
	}
	return options
}
