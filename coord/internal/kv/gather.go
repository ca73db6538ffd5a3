package kv

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/panics"
)

// A write with coord.WriteRequest.More waits for those that follow it, and all with the same replicas then run as one
// protocol.Gathering. The tenant's next write without More ends the wait.

// gatherWait ends the wait if the announced write is late, or takes another way through the engine.
const gatherWait = 2 * time.Millisecond

// gatherer holds the writes that wait for others.
type gatherer struct {
	tenants atomic.Int64 // tenants is the size of waiting. It spares single writes the lock.
	mu      sync.Mutex
	waiting map[*coord.Tenant]*arrivals
}

// arrivals are the waiting writes of one tenant.
type arrivals struct {
	gatherings map[destination]*gathering
	timer      *time.Timer
}

type destination struct {
	view     *cluster.View
	replicas cluster.ReplicaSet
}

// gathering is some writes with one destination. Each counts as in flight, and is paid for.
type gathering struct {
	permit  cluster.Permit // permit has the earliest end of the writes' leases.
	due     time.Time      // due is the earliest of their callers' deadlines, or zero.
	bytes   int
	writes  []protocol.GatheredWrite
	callers []caller // callers[i] belongs to writes[i].
}

// caller is who pays for a write, and receives its response.
type caller struct {
	meter  coord.Meter
	waiter coord.Waiter
}

// mayGather reports whether a write is of the kind that can share its calls.
func (x *Executor) mayGather(ctx context.Context, p *cluster.Permit, req *coord.WriteRequest) bool {
	isPlain := req.IdempotencyKey == "" && x.levelOf(req) == coord.Quorum && len(req.Value) <= coord.ShortValueBytes
	isAnonymous := req.Trace == nil && ctx.Done() == nil // Nobody follows or cancels the single write.
	isSteady := p.View.Migration == nil && p.View.Topology.ClusterVersion() >= coord.ClusterVersion9
	return isPlain && isAnonymous && isSteady
}

// gather reports whether a write has joined others. It also starts the writes that need not wait any longer.
func (x *Executor) gather(ctx context.Context, c caller, p *cluster.Permit, req *coord.WriteRequest) (joined bool) {
	if !req.More && x.gatherer.tenants.Load() == 0 {
		return false
	}
	if x.mayGather(ctx, p, req) {
		var full *gathering
		joined, full = x.join(c, p, req)
		if full != nil {
			x.startGathering(full)
		}
	}
	if !req.More {
		x.startWaiting(p.Tenant)
	}
	return joined
}

// join adds a write to the waiting ones, unless it would stay alone. It removes and returns a gathering that is full.
func (x *Executor) join(c caller, p *cluster.Permit, req *coord.WriteRequest) (joined bool, full *gathering) {
	tenant := p.Tenant
	token := tenant.Token(req.Key)
	to := destination{p.View, p.View.ReplicaSetOf(token, tenant.ReplicationFactor)}

	all := &x.gatherer
	all.mu.Lock()
	defer all.mu.Unlock()
	own := all.waiting[tenant]
	switch {
	case own != nil:
	case !req.More:
		return false, nil
	default:
		own = &arrivals{map[destination]*gathering{}, time.AfterFunc(gatherWait, func() { x.startWaiting(tenant) })}
		all.waiting[tenant] = own
		all.tenants.Add(1)
	}

	g := own.gatherings[to]
	if g == nil {
		g = x.gatherings.Get().(*gathering)
		g.permit = *p
		own.gatherings[to] = g
	}
	g.add(c, p, protocol.GatheredWrite{Request: *req, Token: token})
	if len(g.writes) < coord.MaxGatheredWrites && g.bytes < coord.MaxGatheredBytes {
		return true, nil
	}
	delete(own.gatherings, to)
	return true, g
}

func (g *gathering) add(c caller, p *cluster.Permit, w protocol.GatheredWrite) {
	g.writes = append(g.writes, w)
	g.callers = append(g.callers, c)
	g.bytes += len(w.Request.Key) + len(w.Request.Value)
	g.due = earlier(g.due, w.Request.Deadline)
	if p.LeaseEnd != 0 && (g.permit.LeaseEnd == 0 || p.LeaseEnd < g.permit.LeaseEnd) {
		g.permit.LeaseEnd = p.LeaseEnd
	}
}

// earlier returns the earlier of two deadlines, for which zero means none.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || (!b.IsZero() && b.Before(a)) {
		return b
	}
	return a
}

// startWaiting starts all waiting writes of a tenant.
func (x *Executor) startWaiting(tenant *coord.Tenant) {
	all := &x.gatherer
	all.mu.Lock()
	own := all.waiting[tenant]
	delete(all.waiting, tenant)
	all.tenants.Store(int64(len(all.waiting)))
	all.mu.Unlock()
	if own == nil {
		return
	}

	own.timer.Stop()
	for _, g := range own.gatherings {
		x.startGathering(g)
	}
}

// startGathering starts writes that no further one will join.
func (x *Executor) startGathering(g *gathering) {
	// Only a panic before the first call to a replica arrives here, so nothing else will respond.
	defer panics.Handle(func(fault error) { x.failGathering(g, fault) })
	if len(g.writes) < coord.MinGatheredWrites {
		for i := range g.writes {
			x.startAlone(context.Background(), g.callers[i], &g.permit, &g.writes[i].Request, nil)
		}
		x.release(g)
		return
	}

	x.cluster.InFlight.Extend() // The calls outlast the responses.
	first := &g.writes[0]
	o := x.openAt(opGathering, coord.Free{}, g.permit.View, g.permit.Tenant, first.Request.Key, first.Token,
		coord.Quorum, g.due)
	o.endWithin(&g.permit)
	o.gathered = g
	for i := range g.writes {
		o.dependsOnTime = o.dependsOnTime || g.writes[i].Request.TTL != 0
	}

	// At a caller's deadline, all writes go on alone. Each then keeps to its own deadline.
	o.gathering.Prepare(x.env, min(o.deadline, o.callerDeadline), g.writes)
	o.callerDeadline = protocol.Never
	o.start()
}

// handover is what a write takes along from the operation of its gathering.
type handover struct {
	since        time.Time
	deadline     protocol.Instant
	deadlineTime time.Time
	peers        [protocol.MaxTargets]*cluster.Peer
	clocks       [protocol.MaxTargets]cluster.NodeClock
	sent         *coord.Version
}

// leaveGathering responds to the acknowledged writes, and continues the others alone. mu is held before, and released
// after.
func (o *operation) leaveGathering() {
	x := o.x
	g := o.gathered
	if fault := o.fault; fault != nil {
		o.leave()
		x.failGathering(g, fault)
		return
	}

	from := handover{
		since: o.since, deadline: o.deadline, deadlineTime: o.deadlineTime,
		peers: o.route.peersBuf, clocks: o.route.clocks,
	}
	o.mu.Unlock()
	for i := range g.writes {
		w := &g.writes[i]
		if w.Acknowledged {
			x.respond(g.callers[i].waiter, o.gathering.Result(w), nil)
			continue
		}
		from.sent = w.Sent
		x.startAlone(context.Background(), g.callers[i], &g.permit, &w.Request, &from)
	}
	o.mu.Lock()
	o.leave()
}

// takeOver makes a new write continue where its gathering has ended, within the same timeout. The caller holds mu.
func (o *operation) takeOver(from *handover) {
	o.since = from.since
	o.deadline = from.deadline
	o.deadlineTime = from.deadlineTime
	if from.sent == nil {
		return
	}

	// With newer readings, the nodes could not tell how old the version is, and it could bring back a deleted key.
	for i, peer := range o.route.peers {
		for j := range from.peers {
			if from.peers[j] == peer {
				o.route.clocks[i] = from.clocks[j]
			}
		}
	}
}

// failGathering ends all writes of a gathering that has panicked.
func (x *Executor) failGathering(g *gathering, fault error) {
	for _, c := range g.callers {
		x.respond(c.waiter, coord.WriteResult{}, inDoubt(fault))
	}
}

// respond ends a write that has no operation of its own.
func (x *Executor) respond(w coord.Waiter, result coord.WriteResult, err error) {
	defer panics.Handle(x.cluster.ReportPanic) // The other writes of a gathering must still get their responses.
	x.cluster.InFlight.End()
	w.Written(result, err)
}

// release returns a gathering, to which nothing refers any more, to the pool.
func (x *Executor) release(g *gathering) {
	clear(g.writes)
	clear(g.callers)
	*g = gathering{writes: g.writes[:0], callers: g.callers[:0]}
	x.gatherings.Put(g)
}
