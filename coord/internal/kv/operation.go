package kv

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// operation runs one write, read or update over real replicas and stores. The operation passes one event at a time to
// the state machine while holding mu, and then does the I/O that the machine asks for without mu. Calls on replicas
// need no goroutine: the goroutine that finishes a call continues the operation.
//
// Operations are pooled. An operation returns to the pool when the caller has left and all calls to replicas and to the
// idempotency store have ended. Every such call has a deadline.
type operation struct {
	x *Executor

	mu      sync.Mutex
	kind    operationKind
	machine machine // machine is the state machine in use: o.write, o.read or o.update.
	write   protocol.Write
	read    protocol.Read
	update  *protocol.Update // update is allocated when this pooled operation first runs a conditional update.
	fx      protocol.Effects // fx holds the I/O that the state machine asks for after the current event.
	refs    int              // refs counts the operation's users: the caller, and unfinished replica and store calls.
	wakeAt  protocol.Instant // wakeAt is when o.timer next wakes the state machine.
	timer   *time.Timer      // timer calls operation.wake for timeouts and hedges, and is nil before the first use.

	fault              error // fault is the panic that has ended the state machine, or nil (see step).
	responseDispatched bool  // responseDispatched is set once dispatch has seen Effects.Respond.

	tenantID  string
	key       string
	deletes   bool // deletes is set if the write stores a tombstone.
	timed     bool // timed is set once the operation may set an expiry, or decide whether a value has expired.
	transfers bool // transfers marks a read for a backup or watch, whose write-backs are not counted as read repairs.

	record   coord.IdempotentRequest
	records  coord.Idempotency // records is the store in which the idempotency record was last reserved or found.
	began    time.Time         // began is the instant o.started by the cluster's wall clock.
	started  protocol.Instant
	deadline protocol.Instant
	expires  time.Time               // expires is o.deadline as a time.Time, which calls to replicas need.
	limit    protocol.Instant        // limit is the caller's own deadline, or Never if o.deadline comes first.
	queued   *protocol.UpdateRequest // queued is this update's entry in the key's Queue, while it is the update's turn.
	trace    *coord.Trace            // trace is nil if the operation is not traced.
	waiter   coord.Waiter            // waiter receives the response of a read or write, and is nil once it has.

	inline []*protocol.UpdateRequest // inline holds an update's requests while their functions run without coord.Scheduler.
	aside  atomic.Bool               // aside is set once the update's functions wait for a CPU core (see moveAside).

	route route
	meter meter
}

// machine is a state machine that also reports versions for traces and events.
type machine interface {
	protocol.Machine
	// Decided returns the version that the operation has written or found, and a pair of concurrent
	// versions that the operation has seen. Each result may be zero.
	Decided() (version, winner, loser coord.Head)
}

type operationKind uint8

const (
	opNone operationKind = iota
	opWrite
	opRead
	opUpdate
)

// outCall is a call to a replica, with the data needed to process the response.
type outCall struct {
	coord.Call
	o       *operation
	peer    *cluster.Peer
	sentAt  protocol.Instant
	attempt uint32 // attempt is how often the operation had restarted with a newer ring at the time of the call.
	send    protocol.Send
}

// acquire takes an operation from the pool, with one reference for the caller. The operation is returned locked,
// because the timer of the previous use may still fire.
func (x *Executor) acquire(kind operationKind, timeout time.Duration) *operation {
	o := x.pool.Get().(*operation)
	o.mu.Lock()
	o.x, o.kind, o.refs, o.wakeAt, o.limit = x, kind, 1, protocol.Never, protocol.Never
	switch kind {
	case opWrite:
		o.machine = &o.write
	case opRead:
		o.machine = &o.read
	case opUpdate:
		if o.update == nil {
			o.update = new(protocol.Update)
		}
		o.machine = o.update
	}
	o.timed = kind == opUpdate
	o.started = x.cluster.Clock.Now()
	o.began = x.cluster.Clock.WallAt(o.started)
	o.deadline = o.started.Add(timeout)
	o.expires = x.cluster.Clock.TimeOf(o.deadline)
	return o
}

// start starts the operation. mu is held before, and released after.
func (o *operation) start() {
	o.step(func() { o.machine.Start(o.started, &o.fx) })
	o.dispatch()
}

// Done continues the operation with a finished call.
func (out *outCall) Done(call *coord.Call) {
	o := out.o
	now := o.x.cluster.Clock.Now()
	took := time.Duration(now - out.sentAt)
	out.peer.Responded(now, took, call.Kind != coord.CallApply && !out.send.Hedge, call.Err)
	out.peer.Commits.End(now, call)
	if call.Kind == coord.CallApply && call.Err == nil && took < protocol.RequestStragglerWait {
		out.peer.Repairs.Clear()
	}
	if f := o.x.options.Events.ReplicaCall; f != nil {
		f(out.peer.Node.ID, call.Kind, took, call.Err)
	}
	if !o.aside.Load() {
		o.mu.Lock()
		if !o.aside.Load() {
			out.reply(now)
			return
		}
		o.mu.Unlock()
	}
	go out.replyAside()
}

func (out *outCall) replyAside() {
	out.o.mu.Lock()
	out.reply(out.o.x.cluster.Clock.Now())
}

// reply passes a finished call to the state machine. mu is held before, and released after.
func (out *outCall) reply(now protocol.Instant) {
	o, call := out.o, &out.Call
	if call.Err == nil && !o.x.cluster.Clock.Confirmed(o.started) {
		call.Err = out.checkClock()
	}
	if o.trace != nil {
		o.traceReply(out, now)
	}
	if call.Err == nil {
		o.chargeFetch(&call.Held)
	}
	newer := protocol.NewerEpoch(call.Err)
	switch {
	case !o.machine.Plan().Counts(out.attempt, o.route.attempt):
	case newer != 0 && !o.responded():
		o.outdate(newer)
	default:
		if out.send.Phase == protocol.PhasePrepare {
			// Nodes reject calls that quote an old reading of their uptime, so the Paxos proposal gets a fresh one.
			o.route.clocks[out.send.Target] = out.peer.NodeClock()
		}
		o.step(func() {
			o.machine.Reply(out.send.Phase, int(out.send.Target), protocol.ResponseTo(call), now, &o.fx)
		})
	}
	o.leave()
}

// checkClock fails if the operation depends on the time, and the replica's clock contradicts that time. So a
// coordinator whose clock is unconfirmed needs a quorum that agrees with the clock, and cannot end a value early.
func (out *outCall) checkClock() error {
	o, clock := out.o, out.o.x.cluster.Clock
	o.timed = o.timed || o.kind == opRead && out.Held.Expires != 0
	// A write that this replica rejects as too far ahead would stay on the others, and replace later writes.
	tooFar := o.kind == opWrite && clock.Lead(out.peer, o.began, o.started) > coord.DefaultMaxClockOffset
	if !o.timed && !tooFar {
		return nil
	}
	return clock.Check(out.peer, o.began, o.started)
}

// wake tells the state machine that time has passed, unless the operation has ended or has no timer set.
func (o *operation) wake() {
	o.mu.Lock()
	if o.refs == 0 || o.wakeAt == protocol.Never {
		o.mu.Unlock()
		return
	}
	o.wakeAt = protocol.Never
	if plan := o.machine.Plan(); plan.Waiting() && !o.responded() {
		o.doubtRing()
		// The nodes' uptimes, which calls carry, are read before the local time. If the process is paused in
		// between, the nodes reject the calls that are sent afterwards as too old.
		cluster.Revisit(o.route.peers, plan.Targets, o.route.clocks[:])
	}
	now := o.x.cluster.Clock.Now()
	o.step(func() { o.machine.Wake(now, &o.fx) })
	if now >= o.limit && !o.responded() {
		o.expire()
		return
	}
	o.dispatch()
}

// dispatch does the I/O that the state machine has asked for in o.fx. mu is held before, and released after. A call
// may finish before Replica.Do returns, and then continues the operation on the same goroutine.
func (o *operation) dispatch() {
	fx := o.fx
	o.fx.Reset()
	var calls [2 * protocol.MaxTargets]*outCall
	sends := fx.Sends()
	if len(sends) > 0 {
		now := o.x.cluster.Clock.Now()
		for i, s := range sends {
			calls[i] = o.prepare(&fx, s, now)
		}
	}
	o.refs += len(sends)
	if fx.Store != protocol.NoStep {
		o.refs++
	}
	if o.trace != nil {
		o.traceEffects(&fx)
	}
	for _, hint := range fx.Hints(o.machine.Plan()) {
		hint.Since = o.began
		o.x.handoff.Add(hint)
	}
	callback := false
	if fx.Respond {
		o.responseDispatched = true
		o.noteResponse()
		callback = o.waiter != nil || o.kind == opUpdate
	}
	o.setTimer()
	// The operation may be recycled once mu is released and no reference is left. The code after the unlock uses only
	// the replica calls and the waiter, each of which holds a reference.
	if o.refs == 0 {
		o.recycle()
		return
	}
	if fx.Store != protocol.NoStep {
		go o.store(fx.Store, o.records)
	}
	x := o.x
	o.mu.Unlock()

	for _, call := range calls[:len(sends)] {
		x.send(call)
	}
	if callback {
		o.callBack()
	}
}

// prepare builds the call to a replica that the state machine has asked for (s), and records the call as sent.
func (o *operation) prepare(fx *protocol.Effects, s protocol.Send, now protocol.Instant) *outCall {
	out := o.route.newCall()
	out.Call = coord.Call{Deadline: o.expires, Caller: out}
	out.o, out.attempt, out.send, out.peer = o, o.route.attempt, s, o.route.peers[s.Target]
	if mutates := fx.FillCall(&out.Call, o.machine, s); mutates {
		o.route.clocks[s.Target].Stamp(&out.Call)
		if s.Phase == protocol.PhasePropose {
			o.chargeProposal(&out.Version)
		}
		if f := o.x.options.Events.Repair; f != nil && s.Phase == protocol.PhaseRepair && !o.transfers {
			f(o.tenantID, o.key, out.peer.Node.ID)
		}
	}
	// If the update fetches or proposes a long value, its UpdateFuncs become costly, and must queue for a CPU core.
	if o.inline != nil && (out.Kind == coord.CallRead || len(out.Version.Value) > coord.ShortValueBytes) {
		o.moveAside()
	}
	out.Generation = out.peer.Disk.Generation()
	out.sentAt = now
	out.peer.Sending(out.sentAt)
	out.peer.Commits.Begin(now, &out.Call)
	if o.trace != nil {
		out.Trace = o.trace.Context.Child()
		o.traceCall(out)
	}
	if f := o.x.options.Events.Hedge; s.Hedge && f != nil {
		f(out.peer.Node.ID)
	}
	return out
}

func (o *operation) setTimer() {
	if o.fault != nil {
		return
	}
	at := o.machine.WakeAt()
	if at != protocol.Never { // An unfinished operation must also wake at the caller's deadline.
		at = min(at, o.limit)
	}
	if at >= o.wakeAt {
		return // The timer already fires no later than needed, and waking too early is harmless.
	}
	o.wakeAt = at
	wait := time.Duration(at - o.x.cluster.Clock.Now())
	if o.timer == nil {
		o.timer = time.AfterFunc(wait, o.wake)
	} else {
		o.timer.Reset(wait)
	}
}

// leave drops one reference to the pooled operation. mu is held before, and released after.
func (o *operation) leave() {
	o.refs--
	o.dispatch()
}

// recycle returns an operation without references to the pool. mu is held before, and released after.
func (o *operation) recycle() {
	x := o.x
	if o.timer != nil {
		o.timer.Stop()
	}
	// A pooled operation must not keep values, keys and errors alive.
	o.route.reset()
	switch o.kind {
	case opWrite:
		o.write = protocol.Write{}
	case opRead:
		o.read = protocol.Read{}
	case opUpdate:
		*o.update, o.inline = protocol.Update{}, nil
		o.aside.Store(false)
	}
	o.fault = nil
	o.responseDispatched = false
	trace := o.trace
	o.kind, o.wakeAt, o.record, o.trace = opNone, protocol.Never, coord.IdempotentRequest{}, nil
	o.tenantID, o.key, o.transfers, o.meter, o.records = "", "", false, meter{}, nil
	o.mu.Unlock()
	x.pool.Put(o)
	if trace != nil && trace.Ended != nil {
		trace.Ended(trace)
	}
	x.cluster.InFlight.End()
}

// takeWrite fills in a write from the request. The caller holds mu.
func (o *operation) takeWrite(req *coord.WriteRequest) {
	o.traceFrom(req.Trace)
	o.deletes = req.Delete
	o.timed = req.TTL != 0
	o.write.Prepare(o.x.env, o.deadline, req, o.newAttempt(req.IdempotencyKey, req.Stamp))
}

// takeRead fills in a read. The caller holds mu.
func (o *operation) takeRead(trace *coord.Trace, options protocol.ReadOptions) {
	o.traceFrom(trace)
	o.transfers = options.Transfer != nil
	options.AwaitRepair = options.AwaitRepair || o.x.options.AwaitRepair
	o.read.Prepare(o.x.env, o.deadline, o.began, options)
}
