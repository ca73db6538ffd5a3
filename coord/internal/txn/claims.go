package txn

import (
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// claims says what a batch asks later requests to leave alone (coord.Priority). Each read or scan renews its claim.
type claims struct {
	keys, ranges bool
	waiting      bool   // waiting is set while the batch only polls its keys.
	unlocked     keySet // unlocked has the keys that the batch has claimed, but does not lock.
}

// beginClaims is called when other requests have disturbed the batch: a check has failed, or a key was locked. From
// then on the batch claims its keys and ranges, unless it is too early for that.
//
// So readers cannot hold back the writers of a range for ever. While one reader's claim lasts, the others pass their
// checks without a claim. The next claim needs a write, and then a whole scan that notices the write.
func (b *batch) beginClaims() {
	// Most transactions succeed at their second try, and a claim would delay others in vain.
	if b.inGracePeriod() && !b.expectsContention {
		return
	}
	b.claims.keys = true
	b.claims.ranges = true
}

// claimKeysIfSlow makes a batch that writes claim its keys once the grace period is over.
//
// Such a batch does not wait for a failed check. Only reads make claims, so the batch would have to take its locks a
// second time without one, against the writes that have just replaced them.
func (b *batch) claimKeysIfSlow() {
	if !b.claims.keys && !b.inGracePeriod() && b.needsLocks() {
		b.claims.keys = true
	}
}

// inGracePeriod reports whether the batch has run for less than graceTrips round trips.
func (b *batch) inGracePeriod() bool {
	age := time.Since(b.began)
	return age < graceTrips*minTrip || age < graceTrips*b.trip()
}

// claimTime returns how long a claim must last, so that the next read renews it in time, however many keys there are.
func (b *batch) claimTime() time.Duration {
	phases := min(2*(b.took.collect+b.took.check), abortAfter) // The claim of a dead coordinator lasts as long.
	if b.claims.waiting {
		return max(claimTrips*b.pollInterval(), phases)
	}
	return max(claimTrips*b.trip(), phases)
}

// priority returns the batch's claim.
func (b *batch) priority() coord.Priority { return coord.Priority{Since: b.since, Exclusive: true} }

// leaveClaimsToEnd makes endClaims cover all keys, after a round without the accept that would have ended the claims.
func (b *batch) leaveClaimsToEnd() {
	if !b.claims.keys {
		return
	}
	for _, k := range b.keys {
		b.claims.unlocked.put(k.name, false)
	}
}

// withClaim returns the options with the batch's claim added, if wanted is set.
func (b *batch) withClaim(wanted bool, options protocol.ReadOptions) protocol.ReadOptions {
	if wanted {
		options.Priority = b.priority()
		options.PriorityFor = b.claimTime()
	}
	return options
}

// endClaims ends the batch's claims in the background. The claim on a locked key ends with the unlock instead.
// A claim whose end gets lost expires after claimTime.
func (b *batch) endClaims() {
	if len(b.unfinished) > 0 {
		return // These members go on in another batch, and keep their place.
	}

	m := b.m
	if b.claims.ranges {
		for _, s := range b.ranges {
			m.background(func() { s.reader.EndClaims(m.life, b.since) })
		}
	}

	// A short claim on a key is not worth a further read.
	if len(b.claims.unlocked) > 0 && b.claimTime() > 2*graceTrips*b.pollInterval() {
		// A claim without a duration ends the earlier claim.
		ending := protocol.ReadOptions{HeadOnly: true, Priority: b.priority()}
		ignored := make(chan finding, len(b.claims.unlocked))
		for name := range b.claims.unlocked {
			b.startRead(&key{name: name, meter: coord.Free{}}, time.Time{}, ending, ignored)
		}
	}
}
