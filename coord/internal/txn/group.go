package txn

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
)

// group runs the transactions of its members as one transaction of the protocol: with one set of locks, one check and
// one commit. The members' functions run one after another. Only the group's goroutine uses the state.
type group struct {
	m      *Manager
	queue  *queue
	tenant string
	// ctx ends at the deadline, which is a write timeout after the group began, whatever the members' deadlines are.
	// A later check could miss a write and delete whose tombstone is already gone.
	ctx      context.Context
	deadline time.Time
	began    time.Time
	since    coord.Since

	members    []*member
	unfinished []*member     // unfinished are the members that the group has left for a later group.
	left       chan struct{} // left is signalled when a member has ended.

	keys   []*key // keys are the keys of the members.
	byName map[string]*key
	ranges ranges
	tried  map[string]bool // tried has the keys that the current attempt has tried to lock, even for former members.

	record     *record   // record is the internal key that the attempt commits in, or nil between attempts or without writes.
	badRecords int       // badRecords counts the transaction records that could not be used.
	waited     time.Time // waited is since when the request g.awaited has blocked the group, or zero if none ever has.
	awaited    coord.Since
	contested  keySet // contested has the keys that the group has waited for.
	// wary is set if an earlier group had to wait for the keys. The group then takes its place in line before it locks
	// any key, because the locks of several groups at once would only cancel each other.
	wary     bool
	claims   claims
	hot      bool          // hot is set once the group has committed changes of several members to one key.
	unlocked chan struct{} // unlocked is closed once the last attempt has unlocked its keys.
	// These durations are how long it last took to lock and read the keys, to verify them, and to commit.
	collectTook, checkTook, commitTook time.Duration
}

// key is a key of a group.
type key struct {
	name      string
	users     []*member
	writable  bool
	state     coord.State
	collected bool        // collected is set if k.state was read and is not known to be stale, and a writable key is locked.
	measured  bool        // measured is set once the size of the key's value has counted towards the members' limit.
	locked    bool        // locked is set if the key had this attempt's lock at the last read.
	pending   bool        // pending is set while the group waits for an operation on the key.
	sent      bool        // sent is set once the pending operation has started.
	obstacle  coord.Since // obstacle is the start time of the oldest request that blocks the key, or 0.
}

func newGroup(q *queue, members []*member) *group {
	g := &group{
		m: q.m, queue: q, tenant: q.tenant, began: time.Now(), since: members[0].since, members: members,
		left: make(chan struct{}, 1), byName: map[string]*key{}, tried: map[string]bool{}, contested: keySet{},
		ranges: rangesOf(members[0]),
	}
	for _, r := range members {
		g.since = min(g.since, r.since)
	}
	g.deadline = g.began.Add(g.m.options.WriteTimeout)
	return g
}

// latest returns the latest deadline of the members.
func (g *group) latest() (deadline time.Time) {
	for _, r := range g.members {
		if r.Deadline.After(deadline) {
			deadline = r.Deadline
		}
	}
	return deadline
}

// run works until no member is left or the deadline has passed, and returns the members that must run again.
func (g *group) run() (unfinished []*member) {
	ctx, cancel := context.WithDeadline(g.queue.ctx, g.deadline)
	defer cancel()
	g.ctx = ctx
	g.claims = claims{keys: g.wary, unlocked: keySet{}}
	first := g.members
	g.members = nil
	g.admit(first)
	if !g.locks() {
		g.m.count(&g.m.stats.Attempts, 1)
	}
	for looked := !g.wary; len(g.members) > 0 && time.Now().Before(g.deadline); g.prune() {
		var err error
		switch {
		case !looked:
			looked, err = true, g.phase("wait", g.look)
		case g.obstacle() != 0:
			err = g.phase("wait", g.wait)
		case g.record == nil && g.locks():
			err = g.phase("open", g.open)
		case !g.complete():
			err = g.phase("collect", g.collect)
		default:
			err = g.conclude()
		}
		if err != nil && time.Now().Before(g.deadline) {
			for _, r := range g.members {
				r.fail(err)
			}
		}
	}
	g.release(nil)
	g.endClaims()
	if g.hot {
		// The next group could not lock the keys any earlier, and so gets the clients that have just had their responses.
		backoff.Wait(g.ctx, gatherTrips*g.m.store.Trip(g.tenant, ""), g.unlocked)
	}
	return slices.DeleteFunc(append(g.unfinished, g.members...), func(r *member) bool {
		return r.ended() || !time.Now().Before(r.Deadline)
	})
}

// admit adds members to the group.
func (g *group) admit(members []*member) {
	if len(members) == 0 {
		return
	}
	for _, r := range members {
		r.do(func() error {
			r.left = g.signal
			return nil
		})
		if r.heldUp {
			r.trace("queue", r.began, nil)
		}
	}
	g.members = append(g.members, members...)
	g.index()
}

func (g *group) signal() {
	select {
	case g.left <- struct{}{}:
	default:
	}
}

// prune removes the members that have ended.
func (g *group) prune() { g.remove((*member).ended) }

// remove takes members out of the group, and returns those that have not ended.
func (g *group) remove(leaves func(*member) bool) (removed []*member) {
	before := len(g.members)
	g.members = slices.DeleteFunc(g.members, func(r *member) bool {
		goes := leaves(r)
		if goes && !r.ended() {
			removed = append(removed, r)
		}
		return goes
	})
	if len(g.members) < before {
		g.index()
	}
	return removed
}

// index derives the group's keys from the members. A key that no member uses any more keeps its lock until the end.
func (g *group) index() {
	for _, k := range g.keys {
		k.users = k.users[:0]
	}
	for _, r := range g.members {
		r.size = 0
		for name := range r.keys {
			if g.byName[name] == nil {
				g.byName[name] = &key{name: name}
			}
			k := g.byName[name]
			k.users, r.size = append(k.users, r), r.size+len(k.state.Value)
		}
	}
	maps.DeleteFunc(g.byName, func(_ string, k *key) bool { return len(k.users) == 0 })
	g.keys = g.keys[:0:0] // A running gather keeps the former slice.
	for _, name := range slices.Sorted(maps.Keys(g.byName)) {
		k := g.byName[name]
		writable := slices.ContainsFunc(k.users, func(r *member) bool { return r.keys[name] })
		k.collected, k.writable = k.collected && (k.writable || !writable), writable
		g.keys = append(g.keys, k)
	}
}

// invite admits waiting members. If collected is set, only members that need no further key or lock join.
// A member may join only before the check, or the member would take place before it has begun.
func (g *group) invite(collected bool) {
	g.admit(g.queue.join(g, g.members[0].room-len(g.members), func(r *member) bool {
		for name, writable := range r.keys {
			if k := g.byName[name]; collected && (k == nil || writable && !k.writable) {
				return false
			}
		}
		return true
	}))
}

// conclude verifies that no key has changed, runs the members' functions, and commits the changes.
func (g *group) conclude() error {
	g.prepareCommit()
	g.invite(true)
	// The time is taken before the keys are read again. With a later time, a value that is renewed just after that
	// read would count as expired.
	now := g.m.options.Wall()
	if err := g.phase("check", func() error { return g.check(now) }); err != nil {
		return err
	}
	if !g.complete() || !g.ranges.confirmed() {
		g.holdUp()
		g.beginClaims()
		return nil
	}
	d := g.decide(now)
	if d == nil {
		return nil
	}
	if len(d.changes) == 0 {
		g.respond(d)
		return nil
	}
	var committed bool
	err := g.phase("commit", func() (err error) {
		committed, err = g.commit(d)
		return err
	})
	switch {
	case committed:
		g.hot = slices.ContainsFunc(g.keys, func(k *key) bool { return k.writable && len(k.users) > 1 })
		g.respond(d)
	case errors.Is(err, errCommitInDoubt):
		// A member without changes has had no effect, but its response may depend on the commit, and is dropped.
		for _, o := range d.outcomes {
			if o.result.Committed {
				o.member.fail(err)
			}
		}
	case err != nil && len(g.members) > 1:
		// The reason may be one member's change, for example on a full disk, so the members try again in smaller groups.
		g.holdUp()
		g.postpone(func(*member) bool { return true }, 1)
	default:
		g.holdUp()
		// A slow function may be why the attempt was aborted, and would cause the next abort too.
		if slow := g.remove(func(r *member) bool { return r.slow && err == nil }); len(slow) > 0 {
			g.queue.detach(slow)
		}
		return err
	}
	return nil
}

// stepAside lets the waiting members start without waiting for the group, as if the group were another coordinator's.
func (g *group) stepAside() {
	g.queue.finish(g, g.unfinished)
	g.unfinished, g.contested = nil, keySet{} // The queue owns both now.
}

// respond ends the members whose functions have run, and leaves the other members for a later group.
func (g *group) respond(d *decision) {
	for _, o := range d.outcomes {
		if o.err != nil {
			o.member.do(func() error { return o.err }) // A function that has used up the time is not worth a retry.
		} else {
			g.m.store.Charge(g.tenant, o.shared)
			o.member.succeed(o.result)
		}
	}
	// The next group is hardly larger than this one was of use, or each group would lock the keys of all members in vain.
	g.postpone(func(*member) bool { return true }, min(2*len(d.outcomes)+d.advanced, maxMembers))
}

// postpone leaves members for later groups. The first of these groups has at most room members. Each further group may be
// as large as all before it, because the reason for a small group is usually a single member.
func (g *group) postpone(leaves func(*member) bool, room int) {
	for i, r := range g.remove(leaves) {
		r.deferred = true
		r.setRoom(max(room, i))
		r.holdUp()
		g.unfinished = append(g.unfinished, r)
	}
}

func (g *group) holdUp() {
	for _, r := range g.members {
		r.holdUp()
	}
}

// complete reports whether all keys and ranges have been read, and all writable keys locked.
func (g *group) complete() bool {
	return g.ranges.collected() && !slices.ContainsFunc(g.keys, func(k *key) bool { return !k.collected })
}

// locks reports whether the group may write, and so must lock, at least one key.
func (g *group) locks() bool {
	return slices.ContainsFunc(g.keys, func(k *key) bool { return k.writable })
}

// trip returns the usual round-trip time to the replicas of the first key, as an estimate for all keys.
func (g *group) trip() time.Duration {
	name := ""
	if len(g.keys) > 0 {
		name = g.keys[0].name
	}
	return g.m.store.Trip(g.tenant, name)
}

// phase runs a part of the protocol, and records the duration in the members' traces.
func (g *group) phase(name string, run func() error) error {
	began := time.Now()
	err := run()
	for _, r := range g.members {
		r.trace(name, began, err)
	}
	return err
}
