package txn

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/guard"
)

const (
	// maxMembers and maxGroupKeys limit a group. The first member may have any number of keys.
	maxMembers   = 256
	maxGroupKeys = coord.MaxTransactionKeys
	// maxQueued limits the transactions of one tenant that wait in a coordinator.
	maxQueued = 4096
	// While targetGroups groups of a tenant run in a lane, even its transactions on other keys wait, so that many share
	// the cost of one record or one round. They wait for at most gatherTrips round trips, because the running groups
	// may be stuck.
	targetGroups = 4
	gatherTrips  = 4
	// contestTime is how long an idle queue remembers its contested keys.
	contestTime = time.Second
)

// queue orders the transactions of one tenant on one coordinator, so that they do not fight for their keys on the
// storage nodes. No two groups of a queue conflict, and no member overtakes an earlier member that it conflicts with.
// Both rules hold up to maxFootprintRanges, and only progress depends on them. Members wait only while
// a group is running.
type queue struct {
	m        *Manager
	tenant   string
	keyspace string
	// ctx never ends, and keeps the steps of the groups in the keyspace. The guards of the members have agreed to that
	// keyspace, but not to a later tenant with the same id.
	ctx   context.Context
	users int // users counts the members and groups of the queue. queues.mu guards users.

	mu      sync.Mutex
	running map[lane][]*group // running has the groups for whose keys other members wait.
	waiting []*member
	wanted  footprint   // wanted is the footprint of the waiting members.
	timer   *time.Timer // timer starts a group beyond targetGroups, and is nil unless a member waits only for that.
	// took is how long the last group needed for a commit, without waiting for others.
	took time.Duration
	// contested has the keys for which a group last had to wait. Other coordinators probably still want them.
	contested keySet
	// shared has the keys whose readers take locks for now (see noteShared).
	shared map[string]bool
}

// queues holds the queues of the tenants that have transactions in progress.
type queues struct {
	mu         sync.Mutex
	byKeyspace map[string]*queue
}

// enter returns a tenant's queue, which exists until the caller calls leave.
func (qs *queues) enter(m *Manager, keyspace string) *queue {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	q := qs.byKeyspace[keyspace]
	if q == nil {
		keyspace = strings.Clone(keyspace)
		q = &queue{
			m: m, tenant: coord.TenantOfKeyspace(keyspace), keyspace: keyspace,
			ctx:     guard.With(context.Background(), guard.Keyspace(keyspace)),
			running: map[lane][]*group{},
			shared:  map[string]bool{},
		}
		qs.byKeyspace[keyspace] = q
	}
	q.users++
	return q
}

func (qs *queues) leave(q *queue) {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	q.users--
	if q.users == 0 {
		delete(qs.byKeyspace, q.keyspace)
	}
}

// rivals yields the running groups that may share a key with a member. Keys in different lanes of rounds have different
// replicas, and so differ. The caller holds q.mu.
func (q *queue) rivals(tx *member) iter.Seq[*group] {
	return func(yield func(*group) bool) {
		stops := func(g *group) bool { return !yield(g) }
		if !tx.lane.oneRound {
			for _, groups := range q.running {
				if slices.ContainsFunc(groups, stops) {
					return
				}
			}
			return
		}
		for _, l := range [...]lane{tx.lane, {}} {
			if slices.ContainsFunc(q.running[l], stops) {
				return
			}
		}
	}
}

// conflictsWithRunning reports whether a member conflicts with a running group other than except.
// The caller holds q.mu.
func (q *queue) conflictsWithRunning(tx *member, except *group) bool {
	for g := range q.rivals(tx) {
		if g != except && g.footprint.conflicts(tx) {
			return true
		}
	}
	return false
}

// isBusy reports whether targetGroups groups without ranges run in a lane. Only such groups can share a commit.
// The caller holds q.mu.
func (q *queue) isBusy(l lane) bool {
	groups := 0
	for _, g := range q.running[l] {
		if len(g.ranges) == 0 {
			groups++
		}
	}
	return groups >= targetGroups
}

// list makes other members wait for the keys of a group. The caller holds q.mu.
func (q *queue) list(g *group, keys *footprint) {
	g.footprint = keys
	q.running[g.lane] = append(q.running[g.lane], g)
}

// unlist undoes list, if that was called. The caller holds q.mu.
func (q *queue) unlist(g *group) {
	g.footprint = nil
	q.running[g.lane] = slices.DeleteFunc(q.running[g.lane], func(other *group) bool { return other == g })
	if len(q.running[g.lane]) == 0 {
		delete(q.running, g.lane)
	}
}

// reportConflicts reports the keys for which a new member must wait. The caller holds q.mu.
func (q *queue) reportConflicts(tx *member) {
	for name, write := range tx.keys {
		blocked := q.wanted.keys.blocks(name, write)
		for g := range q.rivals(tx) {
			blocked = blocked || g.footprint.keys.blocks(name, write)
		}
		if blocked {
			q.m.options.Conflict(q.tenant, name, false)
		}
	}
}

// add starts a member or makes the member wait, or fails if the member could not end in time.
func (q *queue) add(tx *member) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.avoidShared(tx)

	// The waiting members count too, because they could starve if later members overtook them.
	conflicts := q.wanted.conflicts(tx) || q.conflictsWithRunning(tx, nil)
	switch {
	case conflicts:
		q.reportConflicts(tx) // The tracker of hot keys then leads the keys' clients to one coordinator.
	case !tx.MayWrite():
		q.start([]*member{tx}, tx.lane, nil) // A reader needs no record, and so gains nothing from a group.
		return nil
	case !q.worthGrouping(tx):
		// The writer starts alone. Its footprint makes later members wait for its keys.
		keys := new(footprint)
		keys.include(tx)
		q.start([]*member{tx}, tx.lane, keys)
		return nil
	}

	// The member has to wait, either for its keys or for others to share a commit with.
	if len(q.waiting) >= maxQueued {
		return fmt.Errorf("%w: %d transactions of the tenant are waiting", coord.ErrOverloaded, len(q.waiting))
	}
	if conflicts {
		groupsAhead := len(q.waiting)/maxMembers + 1
		if time.Until(tx.Deadline) < time.Duration(groupsAhead)*q.took {
			return fmt.Errorf("%w: the transaction would have to wait for others beyond its deadline",
				coord.ErrContention)
		}
	} else {
		q.startSoon() // The running groups may be stuck, and the member needs none of their keys.
	}

	// A delayed member gives up shortly before its deadline. A wait only to share a commit is no such delay.
	tx.delayed = conflicts
	q.waiting = append(q.waiting, tx)
	q.wanted.include(tx)
	q.m.queued.Add(1)
	return nil
}

// worthGrouping reports whether a member that could start now should wait, in order to share a commit with others.
// The caller holds q.mu.
func (q *queue) worthGrouping(tx *member) bool {
	if !q.isBusy(tx.lane) {
		return false
	}
	if len(tx.Ranges) > 0 {
		return false // The member will run alone anyway.
	}
	// The time must suffice for a running group, and then for the member's own.
	return time.Until(tx.Deadline) >= 2*q.took+tx.margin
}

// start runs a group. Other members wait for the keys, which may be nil. The caller holds q.mu.
func (q *queue) start(members []*member, l lane, keys *footprint) {
	g := newGroup(q.m.queues.enter(q.m, q.keyspace), members)
	g.lane = l
	if keys != nil {
		g.expectsContention = slices.ContainsFunc(members, q.contested.conflicts)
		if g.expectsContention {
			// One group takes all contested keys, so that all their users share this coordinator's turn.
			for name, written := range q.contested {
				keys.keys.put(name, written)
			}
		}
		q.list(g, keys)
	}

	q.m.background(func() {
		defer q.m.queues.leave(q)
		unfinished := g.runOrFail()
		q.finish(g, unfinished)
	})
}

// detach runs members as a group for which no other member waits.
func (q *queue) detach(members []*member) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.start(members, lane{}, nil)
}

// extend assigns the keys that a member has discovered to the member's group, unless another group conflicts with them.
func (q *queue) extend(g *group, tx *member) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.conflictsWithRunning(tx, g) {
		return false
	}
	if g.footprint == nil {
		q.list(g, new(footprint))
	}
	g.footprint.include(tx)
	return true
}

// finish removes a group, puts its unfinished members at the front of the queue, and starts further groups.
func (q *queue) finish(g *group, unfinished []*member) {
	q.mu.Lock()
	defer q.mu.Unlock()

	if g.footprint == nil && len(unfinished) == 0 {
		return // Nobody has waited for this group.
	}
	q.unlist(g)

	// A group that has expected contention, but met none, clears the contested keys.
	if g.expectsContention || len(g.contested) > 0 {
		q.contest(g.contested)
	}
	// The duration of scans says little about the next group.
	if g.took.commit > 0 && len(g.ranges) == 0 {
		q.took = g.took.collect + g.took.check + g.took.commit
	}

	q.waiting = append(unfinished, q.waiting...)
	q.m.queued.Add(int64(len(unfinished)))
	q.schedule(false)
}

// contest replaces the contested keys. The queue outlasts its members for a moment, because all clients of a group
// get their responses at once, and then send their next transactions. The caller holds q.mu.
func (q *queue) contest(keys keySet) {
	q.contested = keys
	if len(keys) > 0 {
		q.m.queues.enter(q.m, q.keyspace)
		time.AfterFunc(contestTime, func() { q.m.queues.leave(q) })
	}
}

// schedule starts groups of waiting members in the lanes that are not busy. With oneMore, it also starts one group in
// each busy lane. The caller holds q.mu.
func (q *queue) schedule(oneMore bool) {
	var served []lane // served has the lanes in which this call has started a group.
	lastWasFull := false
	for len(q.waiting) > 0 {
		heldBack := false
		next := nextGroup{keys: new(footprint), mayStart: func(l lane) bool {
			// Waiting only serves to make groups larger, so it is of no use while they are full.
			may := lastWasFull || !q.isBusy(l) || (oneMore && !slices.Contains(served, l))
			heldBack = heldBack || !may
			return may
		}}

		members := q.take(nil, next.keys, maxMembers, next.admit)
		if len(members) == 0 {
			// Any other member that still waits needs a running group to finish, which schedules again.
			if heldBack {
				q.startSoon()
			}
			return
		}
		lastWasFull = next.full || len(members) == maxMembers
		if oneMore {
			served = append(served, members[0].lane)
		}
		q.start(members, next.lane, next.keys)
	}
}

// nextGroup chooses the members of a new group by their lanes.
type nextGroup struct {
	keys     *footprint
	mayStart func(lane) bool

	begun bool // begun is set once the group has a member.
	lane  lane
	full  bool // full is set if a member has not fitted into the group's round.
}

// admit reports whether a member, which nothing else keeps waiting, joins the group.
func (n *nextGroup) admit(tx *member) bool {
	switch {
	case !n.begun:
		n.begun = n.mayStart(tx.lane)
		n.lane = tx.lane
		return n.begun
	case tx.lane == n.lane:
		fits := !n.lane.oneRound || len(n.keys.keys)+len(tx.keys) <= coord.MaxRoundKeys
		n.full = n.full || !fits
		return fits
	case n.keys.conflicts(tx):
		// The users of a hot key gain more from one large group with locks than from taking turns.
		n.lane = lane{}
		return true
	}
	return false // A group with keys on different replicas would need locks.
}

// startSoon makes sure that each lane starts one more group after gatherTrips round trips. The caller holds q.mu.
func (q *queue) startSoon() {
	if q.timer != nil {
		return
	}
	q.timer = time.AfterFunc(gatherTrips*q.m.trip(q.tenant, ""), func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.timer = nil
		q.schedule(true)
	})
}

// take removes up to room waiting members that fit and that conflict with no group but g, which may be nil.
// The members' keys are added to keys. The caller holds q.mu.
func (q *queue) take(g *group, keys *footprint, room int, fits func(*member) bool) (taken []*member) {
	mayTake := func(tx *member) bool {
		// The limits on members and keys spare a group's first member, which could otherwise never run.
		full := room <= 0 || (len(taken) > 0 && len(taken) >= min(room, tx.groupLimit))
		tooManyKeys := len(keys.keys) > 0 && len(keys.keys)+len(tx.keys) > maxGroupKeys
		if full || tooManyKeys {
			return false
		}

		// Passing an earlier member that waits for the same keys could starve that member.
		overtakes := q.wanted.conflicts(tx)
		return !overtakes && !q.conflictsWithRunning(tx, g) && fits(tx)
	}

	// q.wanted is rebuilt in the order of the queue, so each member is compared only with those that stay ahead of it.
	clear(q.wanted.keys)
	clear(q.wanted.ranges)
	before := len(q.waiting)
	q.waiting = slices.DeleteFunc(q.waiting, func(tx *member) bool {
		if tx.ended() {
			return true // The client has given up.
		}
		if !mayTake(tx) {
			q.wanted.include(tx)
			return false
		}

		taken = append(taken, tx)
		room = min(room, tx.groupLimit)
		keys.include(tx)
		return true
	})

	q.m.queued.Add(int64(len(q.waiting) - before))
	return taken
}

// join assigns to a running group up to room waiting members that conflict with the group and fit, and returns them.
func (q *queue) join(g *group, room int, fits func(*member) bool) []*member {
	q.mu.Lock()
	defer q.mu.Unlock()

	keys := g.footprint
	if keys == nil || room <= 0 || len(q.waiting) == 0 {
		return nil
	}
	return q.take(g, keys, room, func(tx *member) bool {
		needsSmallGroup := tx.groupLimit != maxMembers
		return !needsSmallGroup && keys.conflicts(tx) && fits(tx)
	})
}
