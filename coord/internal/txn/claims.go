package txn

import (
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// claims says what a group asks later requests to leave alone (coord.Priority). Each read or scan renews its claim.
type claims struct {
	keys, ranges bool
	unlocked     keySet // unlocked has the keys that the group has claimed, but does not lock.
	hasTurn      bool   // hasTurn is set if the group takes part in a turn of its queue's readerTurns.
}

// beginClaims is called when other requests have disturbed the group: a check has failed, or a key was locked. From
// then on the group claims its keys and ranges, unless it is too early for that. beginClaims may wait.
func (g *group) beginClaims() {
	if g.claims.ranges || len(g.members) == 0 {
		return
	}

	// Most transactions succeed at their second try, and a claim would delay others in vain.
	if g.young() && !g.wary {
		return
	}

	// Slow readers that follow each other would otherwise hold back the writers nearly all the time.
	slowReader := !g.locks() && g.claimsLastLong()
	if slowReader && !g.takeTurn() {
		return
	}
	g.claims.keys = true
	g.claims.ranges = true
}

// claimsKeys reports whether the group's reads claim their keys from now on.
func (g *group) claimsKeys() bool {
	// A slow group that writes does not wait for a failed check. Only reads make claims, so the group would have to take
	// its locks a second time without one, against the writes that have just replaced them.
	if !g.claims.keys && !g.young() && g.locks() {
		g.claims.keys = true
	}
	return g.claims.keys
}

// young reports whether the group has run for less than graceTrips round trips.
func (g *group) young() bool {
	age := time.Since(g.began)
	return age < graceTrips*minTrip || age < graceTrips*g.trip()
}

// takeTurn waits until the writers have had their share of the time, and reports whether the group may claim now.
func (g *group) takeTurn() bool {
	turns := &g.queue.readerTurns
	// A reader that respected the turns beyond this time might not finish before its deadline.
	patienceEnds := g.began.Add(g.m.options.WriteTimeout / 4)

	pause := min(turns.pauseLeft(), time.Until(patienceEnds))
	if pause > 0 {
		backoff.Wait(g.ctx, pause, g.left)
	}
	g.claims.hasTurn = turns.join(g.began)
	return g.claims.hasTurn || !time.Now().Before(patienceEnds)
}

// claimTime returns how long a claim must last, so that the next read renews it in time, however many keys there are.
func (g *group) claimTime() time.Duration {
	return max(claimTrips*g.trip(), 2*(g.collectTook+g.checkTook))
}

// claimsLastLong reports whether the group's claims delay a writer by more than the writer may delay a transaction.
func (g *group) claimsLastLong() bool { return g.claimTime() > 2*graceTrips*g.trip() }

// claiming returns the options with the group's claim added, if wanted is set.
func (g *group) claiming(wanted bool, options protocol.ReadOptions) protocol.ReadOptions {
	if wanted {
		options.Priority = coord.Priority{Since: g.since, Exclusive: true}
		options.PriorityFor = g.claimTime()
	}
	return options
}

// endClaims ends the group's claims in the background. The claim on a locked key ends with the unlock instead.
// A claim whose end gets lost expires within a second.
func (g *group) endClaims() {
	if g.claims.hasTurn {
		g.queue.readerTurns.leave()
	}
	if len(g.unfinished) > 0 {
		return // These members go on in another group, and keep their place.
	}

	m := g.m
	if g.claims.ranges && len(g.ranges) > 0 {
		m.active.Go(func() { m.options.EndClaims(m.life, g.tenant, g.since) })
	}

	// A short claim on a key is not worth a further read.
	if len(g.claims.unlocked) > 0 && g.claimsLastLong() {
		ending := protocol.ReadOptions{HeadOnly: true, Priority: coord.Priority{Since: g.since, Exclusive: true}}
		ignored := make(chan finding, len(g.claims.unlocked))
		for name := range g.claims.unlocked {
			g.startRead(&key{name: name}, time.Time{}, ending, ignored)
		}
	}
}

// readerTurns shares the time between a tenant's slow readers and its writers, like a phase-fair reader-writer lock
// (Brandenburg and Anderson, "Spin-Based Reader-Writer Synchronization for Multiprocessor Real-Time Systems", 2010).
// Readers make their claims together, in a turn. After each turn, the writers get a pause of the same length.
//
// The zero value is ready. The methods are safe for concurrent use.
type readerTurns struct {
	mu        sync.Mutex
	readers   int       // readers counts the readers in the current turn, and is 0 between turns.
	turnBegan time.Time // turnBegan is when the current or last turn began.
	pauseEnds time.Time
}

// pauseLeft returns how long the writers' pause still lasts. The result is not positive outside a pause.
func (t *readerTurns) pauseLeft() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return time.Until(t.pauseEnds)
}

// join reports whether a reader that began at the given time takes part in a turn. If so, the reader must call leave.
func (t *readerTurns) join(began time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	switch {
	case now.Before(t.pauseEnds):
		return false
	case t.readers == 0:
		t.turnBegan = now
	case began.After(t.turnBegan):
		return false // New readers could otherwise prolong a turn for ever.
	}
	t.readers++
	return true
}

// leave ends a reader's part in the turn.
func (t *readerTurns) leave() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.readers--
	if t.readers == 0 {
		t.pauseEnds = time.Now().Add(time.Since(t.turnBegan))
	}
}
