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
	// commitTrips is how many round trips a delayed transaction keeps in reserve for the commit and the response.
	commitTrips = 4
	// minTrip is the shortest result of Store.Trip.
	minTrip = 2 * time.Millisecond
)

// obstacle returns the start time of the oldest request that has locked a key of g or waits ahead of g, or 0.
func (g *group) obstacle() (oldest coord.Since) {
	for _, k := range g.keys {
		oldest = older(oldest, k.obstacle)
	}
	for _, s := range g.ranges {
		oldest = older(oldest, s.obstacle)
	}
	return oldest
}

// older returns the earlier of two start times, ignoring a zero.
func older(a, b coord.Since) coord.Since { return cmp.Or(min(a, b), max(a, b)) }

// wait pauses, and then reads the keys again. A group that waits for a request that began earlier first unlocks all
// keys, because that request may be waiting for this group.
func (g *group) wait() error {
	first := g.waited.IsZero()
	if first {
		g.waited = time.Now()
		g.m.count(&g.m.stats.Waits, len(g.members))
	}
	blocked := func(k *key) bool { return k.obstacle != 0 }
	for _, k := range g.keys {
		if blocked(k) && !g.contested[k.name] {
			g.m.options.Conflict(g.tenant, k.name, true)
		}
	}
	stuck := g.using(blocked)
	// A few blocked members make way for the others, but only once: the next group waits for them.
	if first && !g.wary && 2*len(stuck) <= len(g.members) && !slices.ContainsFunc(g.members, func(r *member) bool {
		return stuck[r] && r.deferred
	}) {
		g.postpone(func(r *member) bool { return stuck[r] }, maxMembers)
		return nil
	}
	// While one request follows another, the group only waits for its turn, and its parts would compete with each other.
	if obstacle := g.obstacle(); obstacle != g.awaited {
		g.awaited, g.waited = obstacle, time.Now()
	}
	if time.Since(g.waited) > g.tolerance() && g.separate(blocked) {
		return nil
	}
	g.holdUp()
	for _, k := range g.keys {
		if blocked(k) && len(g.contested) < maxGroupKeys {
			g.contested[k.name] = true
		}
	}
	if g.obstacle() <= g.since && g.mayHoldLocks() {
		g.release(nil)
	}
	if !backoff.Sleep(g.ctx, rand.N(g.trip())) {
		return cluster.AbandonError(g.ctx)
	}
	g.beginClaims()
	return g.look()
}

// look admits the members that wait for the group's keys, and reads which keys other requests hold or claim.
func (g *group) look() error {
	g.invite(false)
	return g.check(time.Time{})
}

// mayHoldLocks reports whether a key has the lock of the current attempt. The keys of former members are not read any more.
func (g *group) mayHoldLocks() bool {
	for name := range g.tried {
		if k := g.byName[name]; k == nil || k.locked {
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
			for _, r := range k.users {
				users[r] = true
			}
		}
	}
	return users
}

// separate moves the members that use a stuck key to a group of their own, unless that would be all members or none.
// Nobody queues behind that group, which competes for its locks like a group of another coordinator.
func (g *group) separate(stuck func(*key) bool) bool {
	users := g.using(stuck)
	if len(users) == 0 || len(users) == len(g.members) {
		return false
	}
	if members := g.remove(func(r *member) bool { return users[r] }); len(members) > 0 {
		g.queue.detach(members)
	}
	return true
}

// tolerance returns how long members wait for the keys of other members: a fraction of the shortest timeout, but
// longer than a healthy transaction holds its keys.
func (g *group) tolerance() time.Duration {
	shortest := g.m.options.WriteTimeout
	for _, r := range g.members {
		shortest = min(shortest, r.Deadline.Sub(r.began))
	}
	return max(shortest/8, min(4*graceTrips*g.trip(), g.m.options.WriteTimeout/4))
}
