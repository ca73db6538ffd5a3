package engine

import (
	"context"
	"crypto/rand"
	"errors"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// operation runs one write, read or edit over real replicas and stores. It passes
// each event to the state machine, one at a time under its lock, and then
// carries out the machine's effects without the lock. It starts no goroutine
// for calls on replicas: the goroutine that finishes a call continues the
// operation.
//
// Operations are pooled. An operation returns to the pool when its caller has
// left and all its calls and store steps have ended. Each of them has a
// deadline.
type operation struct {
	c *Coordinator

	mu      sync.Mutex
	kind    operationKind
	machine machine // write, read or edit
	write   write
	read    read
	edit    *edit   // nil before the first edit
	fx      effects // of the current event; protected by mu
	refs    int     // references: the caller, and calls and store steps in flight
	wakeAt  instant // the time of its alarm, or later
	alarm   alarm
	timer   *time.Timer // if the alarms cannot wake it in time; may be nil

	keyedRequest coord.IdempotentRequest
	began        time.Time // by the wall clock
	started      instant
	deadline     instant
	expires      time.Time    // deadline as wall clock time, for calls
	limit        instant      // the caller's own deadline; never if it is not before deadline
	trace        *coord.Trace // nil: not traced
	waiter       coord.Waiter // receives the answer; nil if the caller waits in run

	peers      []*peer // in the order of the subject's targets
	peersBuf   [maxTargets]*peer
	targetsBuf [maxTargets]target
	heard      [maxTargets]heard // by the peers, before the operation's version was decided on
	calls      []outCall
	used       int
	attempt    uint32        // number of rings that the operation was tried with
	rf         int           // of the tenant
	id         string        // of the tenant; calls contain its keyspace
	answered   chan struct{} // capacity 1
}

type operationKind uint8

const (
	opNone operationKind = iota
	opWrite
	opRead
	opEdit
)

// heard is a node's incarnation and a reading of its own clock.
type heard struct {
	incarnation uint64
	clock       time.Duration
}

func (p *peer) heard() heard {
	h := p.replica.Heartbeat()
	return heard{h.Incarnation, h.Clock}
}

// outCall is a call, with the data needed to process its answer.
type outCall struct {
	coord.Call
	o       *operation
	peer    *peer
	sentAt  instant
	attempt uint32 // of the operation
	phase   phase
	target  uint8
	hedge   bool
}

func newOperation() any {
	return &operation{answered: make(chan struct{}, 1)}
}

// acquire takes an operation from the pool. It has one reference, for its
// caller. It is locked, because an alarm from its previous use may still fire.
func (c *Coordinator) acquire(kind operationKind, timeout time.Duration) *operation {
	o := c.pool.Get().(*operation)
	o.mu.Lock()
	o.c, o.kind, o.refs, o.wakeAt, o.limit = c, kind, 1, never, never
	switch kind {
	case opWrite:
		o.machine = &o.write
	case opRead:
		o.machine = &o.read
	case opEdit:
		if o.edit == nil {
			o.edit = new(edit)
		}
		o.machine = o.edit
	}
	o.started = c.now()
	o.began = c.wallAt(o.started)
	o.deadline = o.started.add(timeout)
	o.expires = c.origin.Add(time.Duration(o.deadline))
	return o
}

// place chooses the replicas from the view and ranks them.
func (o *operation) place(v *view, sub *subject) {
	var down [maxTargets]error
	var p placement
	v.place(&p, sub.tenant, sub.token, o.rf)
	o.peers = append(o.peersBuf[:0], p.peers()...)
	rank(o.peers, o.started, sub.level, down[:])
	sub.epoch, sub.rf = v.topology.Epoch, o.rf
	sub.sides = p.sides(o.peers)
	sub.targets = o.targetsBuf[:len(o.peers)]
	for i, peer := range o.peers {
		sub.targets[i] = target{node: peer.node.ID, down: down[i]}
		o.heard[i] = peer.heard()
	}
	sub.hedge = hedgeAfter(o.peers, coord.Majority(o.rf))
	if o.kind == opRead {
		sub.hedge = hedgeAfter(o.peers, needed(sub.level, o.rf))
	}
	// A replica is asked once in each phase, and a read has three. More calls
	// are only made after a wait for replicas.
	if size := 3 * len(o.peers); cap(o.calls) < size {
		o.calls = make([]outCall, size)
	} else {
		o.calls = o.calls[:size]
	}
	o.used = 0
}

// start starts the operation. It must be locked, and is unlocked afterwards.
func (o *operation) start() {
	o.machine.start(o.started, &o.fx)
	o.carryOut()
}

// run starts the operation, which must be locked. It waits for the answer, the
// caller's deadline, or the end of ctx.
func (o *operation) run(ctx context.Context) {
	o.start()
	select {
	case <-o.answered:
	case <-ctx.Done():
	}
}

// Done continues the operation with a finished call.
func (out *outCall) Done(call *coord.Call) {
	o := out.o
	now := o.c.now()
	took := time.Duration(now - out.sentAt)
	out.peer.answered(now, took, call.Kind != coord.CallApply && !out.hedge, call.Err)
	if f := o.c.events.ReplicaCall; f != nil {
		f(out.peer.node.ID, call.Kind, took, call.Err)
	}
	o.mu.Lock()
	if o.trace != nil {
		o.traceReply(out, now)
	}
	newer := newerEpoch(call.Err)
	switch {
	case !o.machine.common().counts(out.attempt, o.attempt):
	case newer != 0 && !o.machine.answered():
		o.outdate(newer)
	default:
		if out.phase == phasePrepare {
			// The operation may have waited for longer than a message lives.
			o.heard[out.target] = out.peer.heard()
		}
		o.machine.reply(out.phase, int(out.target), answerTo(call), now, &o.fx)
	}
	o.refs--
	o.carryOut()
}

// wake tells the state machine that time has passed. It does nothing if the
// operation has ended or was reused.
func (o *operation) wake() {
	o.mu.Lock()
	if o.refs == 0 || o.wakeAt == never {
		o.mu.Unlock()
		return
	}
	o.wakeAt = never
	if sub := o.machine.common(); sub.patience.waits() {
		// The nodes' clocks are read before the time. If the process is paused
		// in between, the nodes refuse what is sent afterwards as too old.
		revisit(o.peers, sub.targets, o.heard[:])
	}
	now := o.c.now()
	o.machine.wake(now, &o.fx)
	if now >= o.limit && !o.machine.answered() {
		o.expire()
		return
	}
	o.carryOut()
}

// carryOut carries out the effects of the last event. mu is held before, and
// released after. Calls may finish before Do returns, and then continue the
// operation.
func (o *operation) carryOut() {
	fx := o.fx
	o.fx.reset()
	var calls [2 * maxTargets]*outCall
	if fx.n > 0 {
		now := o.c.now()
		for i, s := range fx.sends[:fx.n] {
			calls[i] = o.prepare(s, fx.hold, now)
		}
	}
	o.refs += fx.n
	if fx.store != noStep {
		o.refs++
	}
	if o.trace != nil {
		o.traceEffects(&fx)
	}
	if fx.missed != 0 {
		o.noteMissed(&fx)
	}
	tell := false
	if fx.answer {
		o.noteAnswer()
		if tell = o.waiter != nil || o.kind == opEdit; !tell {
			o.release()
		}
	}
	o.setAlarm()
	// The operation may be recycled once mu is released and no reference is
	// left. The code below uses only what it has counted as references.
	if o.refs == 0 {
		o.recycle()
		return
	}
	o.mu.Unlock()

	if fx.store != noStep {
		go o.store(fx.store)
	}
	for _, call := range calls[:fx.n] {
		call.peer.replica.Do(&call.Call)
	}
	if tell {
		o.tell()
	}
}

// release lets the caller in run continue.
func (o *operation) release() {
	select {
	case o.answered <- struct{}{}:
	default: // it was released before, by its deadline
	}
}

// prepare fills in a call that is sent now.
func (o *operation) prepare(s send, hold time.Duration, now instant) *outCall {
	var out *outCall
	if o.used < len(o.calls) {
		out = &o.calls[o.used]
		o.used++
	} else {
		out = new(outCall)
	}
	sub := o.machine.common()
	out.Call = coord.Call{
		Kind: s.kind, Intent: s.intent,
		Keyspace: sub.tenant, Key: sub.key, Token: sub.token, Epoch: sub.epoch,
		Deadline: o.expires, Caller: out,
	}
	out.o, out.attempt, out.peer = o, o.attempt, o.peers[s.target]
	if s.kind == coord.CallApply || s.kind == coord.CallPrepare || s.kind == coord.CallRelease {
		heard := &o.heard[s.target]
		out.Incarnation, out.NodeClock = heard.incarnation, heard.clock
		out.Version, out.Hold = *o.machine.outgoing(s.phase), hold
		if s.phase == phaseRepair && o.read.transfer == nil {
			o.c.noteRepair(o.id, sub.key, out.peer.node.ID)
		}
	}
	out.Generation = out.peer.disk.generation()
	out.phase, out.target, out.hedge = s.phase, s.target, s.hedge
	out.sentAt = now
	out.peer.sending(out.sentAt)
	if o.trace != nil {
		out.Trace = o.trace.Context.Child()
		o.traceCall(out)
	}
	if f := o.c.events.Hedge; s.hedge && f != nil {
		f(out.peer.node.ID)
	}
	return out
}

func (o *operation) setAlarm() {
	at := o.machine.wakeAt()
	if at != never { // it has no answer yet
		at = min(at, o.limit)
	}
	if at >= o.wakeAt {
		return // the alarm is early enough; waking too early is harmless
	}
	o.wakeAt = at
	if o.c.alarms.set(o, at) {
		return
	}
	wait := time.Duration(at - o.c.now())
	if o.timer == nil {
		o.timer = time.AfterFunc(wait, o.wake)
	} else {
		o.timer.Reset(wait)
	}
}

func (o *operation) noteAnswer() {
	if f := o.c.events.Wait; f != nil && o.machine.common().patience.ends != 0 {
		f()
	}
	clash := &o.write.conflict // empty for an edit
	if o.kind == opRead {
		clash = &o.read.clash
	}
	if f := o.c.events.Conflict; f != nil && clash.winner.Exists() {
		f(o.id, o.machine.common().key, clash.winner, clash.loser)
	}
}

// store takes one step on the operation's idempotency record, and passes the
// result to the state machine.
func (o *operation) store(step storeStep) {
	machine := o.machine.(recorder)
	a := machine.recordArguments()
	ctx, cancel := context.WithDeadline(context.Background(), o.expires)
	defer cancel()
	var record coord.IdempotencyRecord
	var err error
	switch step {
	case stepReserve:
		record, err = o.c.idempotency.Reserve(ctx, o.keyedRequest, a.print, a.attempt, recordLease)
	case stepMint:
		record, err = o.c.idempotency.AssignVersion(ctx, o.keyedRequest, a.attempt, a.version, a.answer)
	case stepComplete:
		err = o.c.idempotency.Complete(ctx, o.keyedRequest, a.version, a.level)
	case stepRelease:
		err = o.c.idempotency.Release(ctx, o.keyedRequest, a.attempt)
	case stepRetract:
		err = o.c.idempotency.Retract(ctx, o.keyedRequest, a.attempt, a.version)
	}
	o.mu.Lock()
	if o.trace != nil {
		o.traceStored(step, err)
	}
	switch step {
	case stepReserve, stepMint, stepRetract:
		machine.recorded(step, record, err, o.c.now(), &o.fx)
	default:
		// A failure of either only costs a later request some work.
		o.c.report(context.Background(), "update an idempotency record", err)
	}
	o.refs--
	o.carryOut()
}

// recordLease is how long a reservation blocks other attempts if its owner has
// died. A slower owner must reserve again.
const recordLease = 2 * time.Second

// leave removes the caller's reference. mu is held before, and released after.
func (o *operation) leave() {
	o.refs--
	o.carryOut()
}

// recycle returns the operation to the pool. mu is held before, and released
// after. There are no references.
func (o *operation) recycle() {
	c := o.c
	if o.timer != nil {
		o.timer.Stop()
	}
	select {
	case <-o.answered: // the caller left before the answer came
	default:
	}
	// A pooled operation must not keep values, keys and errors alive.
	clear(o.calls[:o.used])
	clear(o.peersBuf[:])
	clear(o.targetsBuf[:])
	switch o.kind {
	case opWrite:
		o.write = write{}
	case opRead:
		o.read = read{}
	case opEdit:
		*o.edit = edit{}
	}
	trace := o.trace
	o.kind, o.wakeAt, o.keyedRequest, o.peers, o.trace = opNone, never, coord.IdempotentRequest{}, nil, nil
	o.attempt, o.id = 0, ""
	o.mu.Unlock()
	c.pool.Put(o)
	if trace != nil && trace.Ended != nil {
		trace.Ended(trace)
	}
	c.ended()
}

// takeWrite fills in a write from its request. The operation is locked.
func (o *operation) takeWrite(req *coord.WriteRequest) {
	c, w := o.c, &o.write
	o.traceFrom(req.Trace)
	w.issuer = c.issuer
	w.value, w.delete, w.ttl = req.Value, req.Delete, req.TTL
	w.deadline, w.hedges = o.deadline, &c.hedges
	if req.IdempotencyKey != "" {
		w.keyed = true
		w.print = fingerprint(*req)
		rand.Read(w.attempt[:])
		o.keyedRequest = coord.IdempotentRequest{Tenant: w.tenant, Key: req.Key, IdempotencyKey: req.IdempotencyKey}
	}
}

// takeRead fills in a read from its request. The operation is locked.
func (o *operation) takeRead(req *coord.ReadRequest) {
	c, r := o.c, &o.read
	o.traceFrom(req.Trace)
	r.deadline, r.hedges, r.awaitRepair = o.deadline, &c.hedges, c.options.AwaitRepair
	r.wall, r.issuer = o.began, c.issuer
}

// leaveWrite returns the result of a write and removes the caller's reference.
// If there is no result yet, the write is abandoned. mu is held before, and
// released after.
func (o *operation) leaveWrite(ctx context.Context) (coord.WriteResult, error) {
	c, w := o.c, &o.write
	result, err, phase := w.result, w.err, w.phaseName()
	if !o.machine.answered() {
		cause := abandonError(ctx)
		err = &coord.WriteError{Outcome: w.abandon(cause, &o.fx), Err: cause}
	}
	o.leave()
	c.noteFailure(phase, err)
	return result, err
}

// leaveRead does the same for a read.
func (o *operation) leaveRead(ctx context.Context) (coord.ReadResult, error) {
	c, r := o.c, &o.read
	result, err := r.result, r.err
	if !o.machine.answered() {
		err = abandonError(ctx)
	}
	o.leave()
	c.noteFailure("read", err)
	return result, err
}

// leaveEdit passes the results of an edit to its turns, and starts the next edit of the
// key. mu is held before, and released after.
func (o *operation) leaveEdit() {
	c, e := o.c, o.edit
	turns, results, err := e.turns, e.results, error(nil)
	if e.conditional.err != nil {
		err = &coord.WriteError{Outcome: e.conditional.outcome, Err: e.conditional.err}
	}
	for i := range results {
		r := &results[i]
		r.Level, r.Replicas = e.level, needed(e.level, e.rf)
		if r.Clock == nil {
			r.Clock = e.conditional.result().Clock
		}
	}
	o.leave()
	c.noteFailure("change", err)
	for i, t := range turns {
		if err != nil {
			t.end(coord.UpdateResult{}, err)
		} else {
			t.end(results[i], nil)
		}
	}
	c.nextEdit(turns[0])
}

// tell passes the answer to the waiter. The waiter's reference keeps the
// operation alive until then.
func (o *operation) tell() {
	o.mu.Lock()
	o.tellLocked()
}

// tellLocked does the same. mu is held before, and released after.
func (o *operation) tellLocked() {
	waiter := o.waiter
	o.waiter = nil
	switch o.kind {
	case opWrite:
		waiter.Written(o.leaveWrite(context.Background()))
	case opRead:
		waiter.Found(o.leaveRead(context.Background()))
	case opEdit:
		o.leaveEdit()
	}
}

// expire ends the wait of a caller whose deadline has passed. mu is held
// before, and released after.
func (o *operation) expire() {
	o.limit = never
	if o.waiter != nil {
		o.tellLocked()
		return
	}
	o.release()
	o.carryOut()
}

// newerEpoch returns the epoch of a replica that refused a call because its
// epoch was lower. It returns 0 for every other error and for nil.
func newerEpoch(err error) uint64 {
	if err == nil {
		return 0 // avoids an allocation
	}
	stale := (*coord.StaleRingError)(nil)
	if !errors.As(err, &stale) {
		return 0
	}
	return stale.Epoch
}
