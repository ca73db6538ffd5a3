package txn

import (
	"context"
	"fmt"
	"maps"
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
	// While usualGroups groups of a tenant run, even transactions on other keys wait, so that many share the cost of one
	// record. These transactions wait for at most gatherTrips round trips, because the running groups may be stuck.
	usualGroups = 4
	gatherTrips = 4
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
	running map[*group]*footprint
	waiting []*member
	wanted  *footprint  // wanted belongs to the waiting members.
	timer   *time.Timer // timer starts a group beyond usualGroups, and is nil unless a member waits only for that.
	// took is how long the last group needed for a commit, without waiting for others.
	took time.Duration
	// contested has the keys for which the last such group had to wait. Other coordinators probably still want these keys.
	contested keySet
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
			running: map[*group]*footprint{}, wanted: newFootprint(),
		}
		qs.byKeyspace[keyspace] = q
	}
	q.users++
	return q
}

func (qs *queues) leave(q *queue) {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	if q.users--; q.users == 0 {
		delete(qs.byKeyspace, q.keyspace)
	}
}

// busy reports whether a member conflicts with a running group other than except. The caller holds q.mu.
func (q *queue) busy(r *member, except *group) bool {
	for g, keys := range q.running {
		if g != except && keys.conflicts(r) {
			return true
		}
	}
	return false
}

// usual counts the running groups without ranges. Only these can share a record. The caller holds q.mu.
func (q *queue) usual() (groups int) {
	for g := range q.running {
		if len(g.ranges) == 0 {
			groups++
		}
	}
	return groups
}

// reportConflicts reports the keys for which a new member must wait. The caller holds q.mu.
func (q *queue) reportConflicts(r *member) {
	for name, write := range r.keys {
		blocked := q.wanted.keys.blocks(name, write)
		for _, used := range q.running {
			blocked = blocked || used.keys.blocks(name, write)
		}
		if blocked {
			q.m.options.Conflict(q.tenant, name, false)
		}
	}
}

// add starts a member or makes the member wait, or fails if the member could not end in time.
func (q *queue) add(r *member) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	conflicts := q.wanted.conflicts(r) || q.busy(r, nil)
	if conflicts {
		q.reportConflicts(r)
	}
	switch ahead := time.Duration(len(q.waiting)/maxMembers+1) * q.took; {
	case !conflicts && !r.MayWrite():
		q.start([]*member{r}, nil) // A reader needs no record, and so gains nothing from a group.
		return nil
	case !conflicts && (q.usual() < usualGroups || len(r.Ranges) > 0 || time.Until(r.Deadline) < 2*q.took+r.margin):
		keys := newFootprint()
		keys.include(r)
		q.start([]*member{r}, keys)
		return nil
	case len(q.waiting) >= maxQueued:
		return fmt.Errorf("%w: %d transactions of the tenant are waiting", coord.ErrOverloaded, len(q.waiting))
	case conflicts && time.Until(r.Deadline) < ahead:
		return fmt.Errorf("%w: the transaction would have to wait for others beyond its deadline", coord.ErrContention)
	case !conflicts:
		q.startSoon()
	}
	r.heldUp = conflicts
	q.waiting = append(q.waiting, r)
	q.wanted.include(r)
	q.m.queued.Add(1)
	return nil
}

// start runs a group. Other members wait for the keys, which may be nil. The caller holds q.mu.
func (q *queue) start(members []*member, keys *footprint) {
	g := newGroup(q.m.queues.enter(q.m, q.keyspace), members)
	if keys != nil {
		// One group takes all contested keys, so that all their users share this coordinator's turn.
		if g.wary = slices.ContainsFunc(members, q.contested.conflicts); g.wary {
			maps.Copy(keys.keys, q.contested)
		}
		q.running[g] = keys
	}
	q.m.background(func() {
		defer q.m.queues.leave(q)
		q.finish(g, g.runOrFail())
	})
}

// detach runs members as a group for which no other member waits.
func (q *queue) detach(members []*member) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.start(members, nil)
}

// extend assigns the keys that a member has discovered to the member's group, unless another group conflicts with them.
func (q *queue) extend(g *group, r *member) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.busy(r, g) {
		return false
	}
	if q.running[g] == nil {
		q.running[g] = newFootprint()
	}
	q.running[g].include(r)
	return true
}

// finish removes a group, puts its unfinished members at the front of the queue, and starts further groups.
func (q *queue) finish(g *group, unfinished []*member) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if _, queued := q.running[g]; !queued && len(unfinished) == 0 {
		return
	}
	delete(q.running, g)
	if g.wary || len(g.contested) > 0 {
		q.contest(g.contested)
	}
	if g.commitTook > 0 && len(g.ranges) == 0 {
		q.took = g.collectTook + g.checkTook + g.commitTook
	}
	q.waiting = append(unfinished, q.waiting...)
	q.m.queued.Add(int64(len(unfinished)))
	q.schedule(usualGroups)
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

// schedule starts groups of waiting members, until limit groups run. A full group always starts. The caller holds q.mu.
func (q *queue) schedule(limit int) {
	for full := false; len(q.waiting) > 0; {
		if q.usual() >= limit && !full {
			q.startSoon()
			return
		}
		keys := newFootprint()
		members := q.take(nil, keys, maxMembers, func(*member) bool { return true })
		if len(members) == 0 {
			return
		}
		full = len(members) == maxMembers
		q.start(members, keys)
	}
}

// startSoon makes sure that one more group is started after gatherTrips round trips. The caller holds q.mu.
func (q *queue) startSoon() {
	if q.timer != nil {
		return
	}
	q.timer = time.AfterFunc(gatherTrips*q.m.store.Trip(q.tenant, ""), func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.timer = nil
		q.schedule(q.usual() + 1)
	})
}

// take removes up to room waiting members that fit and that conflict with no group but g, which may be nil.
// The members' keys are added to keys. The caller holds q.mu.
func (q *queue) take(g *group, keys *footprint, room int, fits func(*member) bool) (taken []*member) {
	before := len(q.waiting)
	clear(q.wanted.keys)
	clear(q.wanted.ranges)
	q.waiting = slices.DeleteFunc(q.waiting, func(r *member) bool {
		if r.ended() {
			return true
		}
		large := len(keys.keys) > 0 && len(keys.keys)+len(r.keys) > maxGroupKeys
		if len(taken) >= min(room, r.room) && len(taken) > 0 || room <= 0 || large ||
			q.wanted.conflicts(r) || q.busy(r, g) || !fits(r) {
			q.wanted.include(r)
			return false
		}
		taken, room = append(taken, r), min(room, r.room)
		keys.include(r)
		return true
	})
	q.m.queued.Add(int64(len(q.waiting) - before))
	return taken
}

// join returns up to room waiting members that conflict with a running group and fit, and assigns the members to the group.
func (q *queue) join(g *group, room int, fits func(*member) bool) []*member {
	q.mu.Lock()
	defer q.mu.Unlock()
	keys := q.running[g]
	if keys == nil || room <= 0 || len(q.waiting) == 0 {
		return nil
	}
	return q.take(g, keys, room, func(r *member) bool { return r.room == maxMembers && keys.conflicts(r) && fits(r) })
}
