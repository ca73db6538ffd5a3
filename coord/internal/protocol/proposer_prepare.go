package protocol

import (
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// round starts a Paxos round with a new ballot.
func (c *proposer) round(now Instant, fx *Effects) {
	if now.Add(2*c.roundTrip) > c.deadline {
		c.expire()
		return
	}
	if len(c.attempts) >= maxAttempts {
		c.doubt(fmt.Errorf("%w: %d attempts got no response", coord.ErrNoQuorum, len(c.attempts)))
		return
	}
	c.ballot, c.intent = c.hlc.issue(c.token, c.keyspace, c.key, c.above+int64(c.lead), nil, false)
	if c.fenced() {
		c.fail(coord.ErrLateStamp)
		return
	}
	if c.version.Exists() {
		c.earlier, c.rejected = c.version, c.proposals.tally.no
	}
	c.stage, c.hedged = proposerPreparing, false
	c.heads, c.found, c.valued, c.age, c.version = [MaxTargets]coord.Head{}, coord.Version{}, true, 0, coord.Version{}
	c.proposals, c.waiting, c.stale = quorumCall{}, 0, false
	c.began, c.undecided, c.oldestPriority = c.hlc.wall(), 0, coord.Priority{}
	c.prepares.open(c.Targets, c.at(coord.Quorum))
	c.transfer.fetches.open(c.Targets, groups{{voters: FirstN(len(c.Targets)), need: 1}})
	c.resumeAt = now.Add(c.roundTrip)
	c.prepare(now, fx)
}

// fenced reports whether a request must not use the ballot for its stamped key. Above the fence, replicas may have
// dropped the key. Far below, the stamp is from the future, and its key would stay for long.
func (c *proposer) fenced() bool {
	var fence int64
	if e, ok := c.chooser.(*Update); ok {
		fence = e.requests[0].Request.Fence
	}
	left := time.Duration(fence - c.ballot.Timestamp)
	return fence != 0 && (left < 0 || left > 2*coord.StampLife)
}

func (c *proposer) prepare(now Instant, fx *Effects) {
	if c.prepares.tally.verdict() == lost {
		c.lose(&c.prepares, "prepare a change", now, fx)
		return
	}
	for {
		i, ok := c.prepares.next()
		if !ok {
			return
		}
		c.ask(i, fx)
	}
}

func (c *proposer) ask(i int, fx *Effects) {
	fx.call(coord.CallPrepare, c.intent, PhasePrepare, i)
	fx.hold, fx.repeats = holdTrips*c.roundTrip+c.transfer.hold(), c.repeats
}

// meet records the version that replica i has returned with its Paxos promise.
func (c *proposer) meet(i int, held *coord.Version, valued bool, age time.Duration) {
	c.heads[i] = held.Head
	valued = valued || !held.Exists() || held.Tombstone || held.Stripped
	switch order := held.Compare(&c.found.Head); {
	case order > 0:
		c.found, c.valued, c.age = *held, valued, age
	case order == 0:
		c.age = max(c.age, age)
		if held.Stripped || valued && !c.valued {
			c.found.TakeValue(held)
			c.valued = true
		}
	}
}

// committed reports whether a quorum, or more if the level asks for more, holds exactly the highest version found.
func (c *proposer) committed() bool {
	if !c.found.Exists() {
		return true
	}
	t := tally{groups: c.at(max(c.level, coord.Quorum)), yes: c.holders()}
	return t.verdict() == won
}

// errForgotten ends an operation whose proposal is older than all changes in the key's coord.History.
var errForgotten = fmt.Errorf("%w: the change got no response, and other clients have changed the key since",
	coord.ErrNoQuorum)

// decide chooses what the Paxos round proposes, after a majority has promised the round's ballot.
func (c *proposer) decide(now Instant, fx *Effects) {
	if c.found.Compare(&c.seen.Head) < 0 {
		c.found, c.valued = c.seen, true
	}
	if !c.valued && c.found.Compare(&c.transfer.fetched.Head) == 0 {
		c.found.TakeValue(&c.transfer.fetched)
		c.valued = true
	}
	if !c.valued && c.found.Compare(&c.earlier.Head) == 0 {
		c.found.TakeValue(&c.earlier)
		c.valued = true
	}
	if c.found.Timestamp >= c.ballot.Timestamp {
		// The ballot must win by its timestamp, not only by the writer id, because a lease's fencing token is the timestamp.
		c.exceed(c.found.Timestamp, now, fx)
		return
	}
	c.applied = -1
	for i := range c.attempts {
		switch c.found.Fate(&c.attempts[i]) {
		case coord.FateApplied:
			c.applied = i
		case coord.FateUnknown:
			c.doubt(errForgotten)
			return
		}
	}
	c.ending = c.hold && c.applied < 0 && len(c.attempts) > 0
	if len(c.attempts) == 0 {
		c.cleared = false // No proposal is outstanding, so this round's decision must be stored in the idempotency record.
	}
	lock, relocks := c.found.Lock, false
	if c.applied < 0 && !c.ending {
		if !c.valued && c.chooser.needsValue() {
			c.stage = proposerFetching
			c.fetch(now, fx)
			return
		}
		next, how := c.chooser.choose(&c.found, c.ballot.Ballot())
		switch how {
		case changeLock:
			lock, relocks = next.Lock, true
		case changeValue:
			c.changes = true
			if !c.restores {
				next.Clock = c.count(next.Clock)
			}
			if c.hold {
				next.Timestamp, next.Writer = c.ballot.Timestamp, c.ballot.Writer
				c.next, c.stage = next, proposerDecided
				return
			}
			c.propose(next, now, fx)
			return
		}
	}
	// A change from an earlier round that was not adopted could still take effect, until a higher ballot is committed.
	settled := c.applied >= 0 || len(c.attempts) == 0
	if !relocks && settled && c.committed() && !c.mayBeExtended() {
		c.finish()
		c.release(fx)
		return
	}
	if !c.valued {
		c.stage = proposerFetching
		c.fetch(now, fx)
		return
	}
	c.changes = false
	again := c.found
	again.History, again.Lock = c.found.Repeated(), lock
	if !c.found.Exists() {
		again.Tombstone = true
	}
	c.propose(again, now, fx)
}

// count returns the vector clock of the version to be proposed. own is the clock that the version already has if
// the version is sent again. The result includes own.
func (c *proposer) count(own coord.Clock) coord.Clock {
	id := c.ballot.Writer.ID
	counter := max(c.ballot.Clock.Counter(id), c.found.Clock.Counter(id)+1, own.Counter(id))
	return c.found.Clock.Join(own).With(id, counter, c.ballot.Timestamp)
}
