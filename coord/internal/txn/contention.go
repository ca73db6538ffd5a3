package txn

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/cluster"
)

const (
	// graceTrips is how many round trips a request waits before claiming a key ahead of later requests
	// (coord.Priority), and before suspecting that the owner of a lock has died.
	graceTrips = 8
	// claimTrips is the least number of round trips for which replicas remember a waiting request's claim on a key.
	claimTrips = 4
	// commitTrips is how many round trips a delayed transaction keeps back for the commit and the response.
	commitTrips = 4
	// minTrip is the shortest result of Manager.trip.
	minTrip = 2 * time.Millisecond
)

// blocker returns the start time of the oldest request that has locked a key of g or waits ahead of g, or 0.
func (g *group) blocker() (oldest coord.Since) {
	for _, k := range g.keys {
		oldest = older(oldest, k.blocker)
	}
	for _, s := range g.ranges {
		oldest = older(oldest, s.blocker)
	}
	return oldest
}

// older returns the earlier of two start times, ignoring a zero.
func older(a, b coord.Since) coord.Since { return cmp.Or(min(a, b), max(a, b)) }

// wait is the step of a group that another request blocks. The group either goes on without the blocked members, or
// pauses and then reads its keys again.
func (g *group) wait() error {
	firstWait := g.blocked.began.IsZero()
	if firstWait {
		g.blocked.began = time.Now()
		g.m.count(&g.m.stats.Waits, len(g.members))
	}
	g.reportNewConflicts()

	// A few blocked members make way for the others, unless the group has started in order to wait for these keys.
	// A group that has begun to wait keeps its members, and its turn, until the split below.
	stuck := g.using((*key).isBlocked)
	if firstWait && !g.expectsContention && g.mayPostpone(stuck) {
		g.postpone(func(tx *member) bool { return stuck[tx] }, maxMembers)
		return nil
	}

	// The group splits if a single request blocks it for long. While one request follows another, the group only waits
	// for its turn, and its parts would compete with each other.
	if blocker := g.blocker(); blocker != g.blocked.by {
		g.blocked = blockage{by: blocker, began: time.Now()}
	}
	if time.Since(g.blocked.began) > g.tolerance() {
		separated := g.separate((*key).isBlocked)
		if separated {
			return nil
		}
	}

	// A delayed member gives up shortly before its deadline, so that its client learns that nothing was applied.
	g.markDelayed()
	g.noteContestedKeys()
	g.dropLateMembers()
	if len(g.members) == 0 {
		return nil
	}

	// This is wait-die: an older request may be waiting for the group's locks, so keeping them could be a deadlock.
	blockerIsOlder := g.blocker() <= g.since
	if blockerIsOlder && g.mayHoldLocks() {
		g.release(nil)
	}

	// The pause is random, so that competing groups do not try again in step.
	slept := backoff.Sleep(g.ctx, rand.N(g.pollInterval()))
	if !slept {
		return cluster.AbandonError(g.ctx)
	}
	g.beginClaims()
	return g.pollKeys()
}

// dropLateMembers ends the waiting members that would give up before their commit, even if the keys were free now.
// The oldest request is next. If it took the keys only to give up, all behind it would be as late when their turn came.
func (g *group) dropLateMembers() {
	acquire := g.trip() // The promises of a round take one round trip, and locks two.
	if g.roundObstacle() != coord.PathOneRound {
		acquire *= 2
	}
	for _, tx := range g.members {
		tx.do(func() error { return tx.checkTimeLeft(tx.margin + min(acquire, tx.margin)) })
	}
	g.removeEnded()
}

// reportNewConflicts reports the blocked keys for which the group has not waited before.
func (g *group) reportNewConflicts() {
	for _, k := range g.keys {
		if k.isBlocked() && !g.contested[k.name] {
			g.m.options.Conflict(g.tenant, k.name, true)
		}
	}
}

// noteContestedKeys remembers the blocked keys, so that the queue's next group expects contention for them.
func (g *group) noteContestedKeys() {
	for _, k := range g.keys {
		if k.isBlocked() && len(g.contested) < maxGroupKeys {
			g.contested.put(k.name, true)
		}
	}
}

// mayPostpone reports whether the stuck members are at most half of the group, and none was postponed before.
// A member that made way for others every time would starve.
func (g *group) mayPostpone(stuck map[*member]bool) bool {
	if 2*len(stuck) > len(g.members) {
		return false
	}
	return !slices.ContainsFunc(g.members, func(tx *member) bool { return stuck[tx] && tx.postponed })
}

// pollKeys admits the members that wait for the group's keys, and reads which keys other requests hold or claim.
func (g *group) pollKeys() error {
	g.invite(everyMember)

	// The claims of a group that waits last only until its next poll. It may give up, and they would block all others.
	g.claims.waiting = true
	brief := g.claimTime()
	err := g.check(time.Time{})
	g.claims.waiting = false

	// If it is the group's turn, its claims must last until its next calls have passed the disks.
	if err == nil && g.claims.keys && g.blocker() == 0 && g.claimTime() > 2*brief {
		return g.check(time.Time{})
	}
	return err
}

// mayHoldLocks reports whether a key may have the lock of the current attempt.
func (g *group) mayHoldLocks() bool {
	for _, name := range g.attempt.tried {
		// The key of a former member is not read any more, so it counts as locked.
		if k := g.key(name); k == nil || k.locked {
			return true
		}
	}
	return false
}

// using returns the members that use a matching key.
func (g *group) using(matches func(*key) bool) map[*member]bool {
	users := map[*member]bool{}
	for _, k := range g.keys {
		if matches(k) {
			for _, tx := range k.users {
				users[tx] = true
			}
		}
	}
	return users
}

// separate moves the members that use a stuck key to a group of their own, unless that would be all members or none.
// Nobody queues behind that group, which competes for its locks like a group of another coordinator.
func (g *group) separate(stuck func(*key) bool) (separated bool) {
	users := g.using(stuck)
	if len(users) == 0 || len(users) == len(g.members) {
		return false
	}

	members := g.remove(func(tx *member) bool { return users[tx] })
	if len(members) > 0 {
		g.queue.detach(members)
	}
	return true
}

// tolerance returns how long members wait for the keys of other members: a fraction of the shortest timeout, but
// longer than a healthy transaction holds its keys.
func (g *group) tolerance() time.Duration {
	shortest := g.m.options.WriteTimeout
	for _, tx := range g.members {
		shortest = min(shortest, tx.Deadline.Sub(tx.began))
	}
	healthyHold := min(4*graceTrips*g.trip(), g.m.options.WriteTimeout/4)
	return max(shortest/8, healthyHold)
}
