package txn

import (
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// claims says what a group asks later requests to leave alone (coord.Priority). Each read or scan renews its claim.
type claims struct {
	keys, ranges bool
	waiting      bool   // waiting is set while the group only polls its keys.
	unlocked     keySet // unlocked has the keys that the group has claimed, but does not lock.
}

// beginClaims is called when other requests have disturbed the group: a check has failed, or a key was locked. From
// then on the group claims its keys and ranges, unless it is too early for that.
//
// So readers cannot hold back the writers of a range for ever. While one reader's claim lasts, the others pass their
// checks without a claim. The next claim needs a write, and then a whole scan that notices the write.
func (g *group) beginClaims() {
	// Most transactions succeed at their second try, and a claim would delay others in vain.
	if g.inGracePeriod() && !g.expectsContention {
		return
	}
	g.claims.keys = true
	g.claims.ranges = true
}

// claimKeysIfSlow makes a group that writes claim its keys once the grace period is over.
//
// Such a group does not wait for a failed check. Only reads make claims, so the group would have to take its locks a
// second time without one, against the writes that have just replaced them.
func (g *group) claimKeysIfSlow() {
	if !g.claims.keys && !g.inGracePeriod() && g.needsLocks() {
		g.claims.keys = true
	}
}

// inGracePeriod reports whether the group has run for less than graceTrips round trips.
func (g *group) inGracePeriod() bool {
	age := time.Since(g.began)
	return age < graceTrips*minTrip || age < graceTrips*g.trip()
}

// claimTime returns how long a claim must last, so that the next read renews it in time, however many keys there are.
func (g *group) claimTime() time.Duration {
	phases := min(2*(g.took.collect+g.took.check), abortAfter) // The claim of a dead coordinator lasts as long.
	if g.claims.waiting {
		return max(claimTrips*g.pollInterval(), phases)
	}
	return max(claimTrips*g.trip(), phases)
}

// priority returns the group's claim.
func (g *group) priority() coord.Priority { return coord.Priority{Since: g.since, Exclusive: true} }

// leaveClaimsToEnd makes endClaims cover all keys, after a round without the accept that would have ended the claims.
func (g *group) leaveClaimsToEnd() {
	if !g.claims.keys {
		return
	}
	for _, k := range g.keys {
		g.claims.unlocked.put(k.name, false)
	}
}

// withClaim returns the options with the group's claim added, if wanted is set.
func (g *group) withClaim(wanted bool, options protocol.ReadOptions) protocol.ReadOptions {
	if wanted {
		options.Priority = g.priority()
		options.PriorityFor = g.claimTime()
	}
	return options
}

// endClaims ends the group's claims in the background. The claim on a locked key ends with the unlock instead.
// A claim whose end gets lost expires after claimTime.
func (g *group) endClaims() {
	if len(g.unfinished) > 0 {
		return // These members go on in another group, and keep their place.
	}

	m := g.m
	if g.claims.ranges && len(g.ranges) > 0 {
		var claimed []*coord.RangeAccess
		for _, s := range g.ranges {
			claimed = append(claimed, new(*s.access)) // The client's request may end before the claims.
		}
		m.background(func() { m.options.EndClaims(m.life, g.tenant, g.since, claimed) })
	}

	// A short claim on a key is not worth a further read.
	if len(g.claims.unlocked) > 0 && g.claimTime() > 2*graceTrips*g.pollInterval() {
		// A claim without a duration ends the earlier claim.
		ending := protocol.ReadOptions{HeadOnly: true, Priority: g.priority()}
		ignored := make(chan finding, len(g.claims.unlocked))
		for name := range g.claims.unlocked {
			g.startRead(&key{name: name}, time.Time{}, ending, ignored)
		}
	}
}
