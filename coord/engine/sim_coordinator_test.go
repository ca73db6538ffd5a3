package engine

import (
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/mutant"
	"github.com/pairdb/coordinator/ring"
)

// simCoordinator is a coordinator process. It uses the engine's issuer, state
// machines and placement. The simulator replaces Coordinator and operation.
type simCoordinator struct {
	s           *sim
	id          string
	index       int
	incarnation uint64
	process     uint32 // counts processes, whatever the incarnation is
	clock       simClock
	wrong       time.Duration // by which its clock is wrong even without faults
	up          bool
	pausedUntil instant
	cutStore    instant // the store cannot be reached until then

	issuer    *issuer
	hedges    hedgeBudget
	queue     queue
	turns     []*simTurn // without an answer
	peers     []*peer    // by node
	links     []*simLink // by node
	view      *view
	tenants   []coord.Tenant // as last read
	parked    []*simRequest  // waiting for a tenant or a newer ring
	waiting   []simWait
	following bool // it is loading a newer ring
	deaf      bool // metadata does not notify it of changes
	leader    *simLeader
	running   []*simAttempt
	pending   []*simHint // not stored yet
	flushing  bool
	greatest  int64   // greatest reading of its clock in this incarnation
	issued    []int64 // greatest timestamp issued in this incarnation, by simEntry.index
}

// start begins a new process. It has only its id and what metadata stores.
func (c *simCoordinator) start() {
	s := c.s
	c.process++
	if mutant.Planted != mutant.SameIncarnation || c.incarnation == 0 {
		c.incarnation++
	}
	c.up = true
	c.greatest = 0
	c.issuer = newIssuer(coord.Writer{ID: c.id, Incarnation: c.incarnation}, c.wall, coord.DefaultMaxClockOffset)
	c.hedges.credit.Store(hedgeBurst)
	c.queue = queue{}
	c.pending, c.flushing = nil, false
	c.issued = make([]int64, len(s.keys))
	c.links, c.peers = nil, nil
	c.connect()
	c.waiting, c.following = nil, false
	c.deaf = s.chance(s.swarm.deaf)
	// A process starts once metadata has answered.
	c.view = nil
	c.reshape(s.metadata.topology)
	c.tenants = slices.Clone(s.metadata.tenants)
	for i := range c.tenants {
		c.tenants[i].AsOf = s.metadata.topology.Epoch
	}
	c.leader = &simLeader{c: c, process: c.process}
}

// wall returns the corrected clock, as Coordinator.wall does.
func (c *simCoordinator) wall() time.Time {
	var walls []int64
	now := c.s.now
	for _, p := range c.view.members {
		if l := p.replica.(*simLink); l.Unavailable() == nil {
			walls = append(walls, l.wall+int64(now))
		}
	}
	low, high := middle(walls, len(c.view.members))
	ns := correctClock(c.clock.read(now), low, high)
	c.greatest = max(c.greatest, ns)
	return time.Unix(0, ns)
}

// renew acquires a new incarnation when the wall clock has jumped back, as
// identityKeeper does.
func (c *simCoordinator) renew() {
	if mutant.Planted != mutant.SameIncarnation {
		c.incarnation++
	}
	c.issuer.reincarnate(coord.Writer{ID: c.id, Incarnation: c.incarnation})
	c.greatest = 0
	clear(c.issued)
}

// simRenewal is metadata's answer to a coordinator that needs a new
// incarnation.
type simRenewal struct {
	c       *simCoordinator
	process uint32
}

func (r *simRenewal) happen() {
	if r.c.up && r.c.process == r.process {
		r.c.renew()
	}
}

func (c *simCoordinator) crash() {
	c.up = false
	for _, r := range c.parked {
		r.cutOff()
	}
	c.parked = nil
	turns := c.turns
	c.turns = nil
	for _, t := range turns {
		t.turn.state.Store(turnEnded)
		t.request.cutOff()
	}
	for _, a := range slices.Clone(c.running) {
		op, wasLeft := a.op, a.left || a.answered
		a.recycle()
		if !wasLeft {
			op.cutOff()
		}
	}
}

// simAttempt is one request to one coordinator. It drives the state machine,
// as operation does in the engine.
type simAttempt struct {
	s      *sim
	c      *simCoordinator
	gen    uint32
	serial int
	index  int // in c.running
	op     *simRequest
	group  *effect

	key          *simEntry
	level        coord.Level
	reading      bool
	machine      machine // write, read or edit
	write        write
	read         read
	edit         *edit // nil for a write or read
	fx           effects
	wakeAt       instant
	deadline     instant
	targets      [maxTargets]target
	peers        [maxTargets]*peer
	heard        [maxTargets]heard
	round        uint32 // counts the rings that it was tried with
	slots        uint16
	open         [simSlots / 64]uint64 // unanswered calls, by slot
	unanswered   int
	keyedRequest coord.IdempotentRequest
	step         uint32 // counts store steps
	awaited      uint32 // the store step that the state machine waits for, or 0
	answered     bool
	left         bool // its client has left

	// The following fields are only for the checks.
	floor   coord.Head // the key's floor when the attempt started
	seen    int64      // greatest timestamp that it received before it issued a version
	known   coord.Head // the write's version when it was last checked
	sent    coord.Head // the version that was sent first
	record  *record    // of known
	records []*record
}

// simSlots is the greatest number of calls of an attempt.
const simSlots = 512

// begin starts an attempt at op on c, which must be up. It also returns the
// attempt's generation, because the attempt may already have ended.
func (s *sim) begin(c *simCoordinator, op *simRequest, level coord.Level) (*simAttempt, uint32) {
	var a *simAttempt
	if last := len(s.freeAttempts) - 1; last >= 0 {
		a = s.freeAttempts[last]
		s.freeAttempts = s.freeAttempts[:last]
	} else {
		a = &simAttempt{s: s}
	}
	s.attempts++
	a.c, a.op, a.key, a.level = c, op, op.key, level
	a.serial = s.attempts
	a.index = len(c.running)
	c.running = append(c.running, a)
	a.reading = op.kind == requestGet
	switch {
	case op.kind >= requestCreate:
		a.edit = &edit{turns: op.turns}
		a.machine = a.edit
	case a.reading:
		a.machine = &a.read
	default:
		a.machine = &a.write
	}
	a.wakeAt = never
	a.floor = op.key.floor
	a.deadline = s.now.add(s.swarm.timeout)
	c.hedges.earn()
	if op.view != nil {
		a.place(op.view, &op.tenant)
	} else {
		a.place(c.view, &c.tenants[op.key.tenantIndex])
	}
	if s.traced(a.key) {
		s.note(a.key, "attempt %d on %s at %s, epoch %d: %s", a.serial, c.id, level, a.subject().epoch, op)
	}
	if a.edit != nil {
		part := &a.edit.conditional
		part.issuer, part.deadline, part.trip = c.issuer, a.deadline, a.edit.hedge
		if req := &op.turns[0].request; op.turns[0].alone() {
			a.edit.keyed = &keyedEdit{print: req.Fingerprint, retryAt: never}
			binary.BigEndian.PutUint64(a.edit.keyed.attempt[:], uint64(a.serial))
			a.keyedRequest = coord.IdempotentRequest{Tenant: op.key.tenant, Key: op.key.key, IdempotencyKey: req.IdempotencyKey}
		}
		a.edit.start(s.now, &a.fx)
	} else if a.reading {
		r := &a.read
		r.issuer = c.issuer
		r.errand, r.wall = op.errand, c.wall()
		r.deadline, r.hedges = a.deadline, &c.hedges
		r.transfer = op.transfer
		r.awaitRepair = s.swarm.awaitRepair || s.healed || op.errand != noErrand
		r.start(s.now, &a.fx)
	} else {
		w := &a.write
		w.issuer = c.issuer
		w.value, w.delete = op.value, op.kind == requestDelete
		w.deadline, w.hedges = a.deadline, &c.hedges
		w.ttl = op.ttl
		a.group = op.group
		if op.idempotencyKey != "" {
			w.keyed = true
			w.print = op.print
			binary.BigEndian.PutUint64(w.attempt[:], uint64(a.serial))
			a.keyedRequest = coord.IdempotentRequest{Tenant: op.key.tenant, Key: op.key.key, IdempotencyKey: op.idempotencyKey}
		} else {
			a.group = new(effect)
		}
		w.start(s.now, &a.fx)
	}
	gen := a.gen
	a.carryOut()
	return a, gen
}

// place chooses and ranks the replicas as operation.place does.
func (a *simAttempt) place(v *view, t *coord.Tenant) {
	s, k := a.s, a.key
	var down [maxTargets]error
	p := &s.placement
	v.place(p, t.Keyspace, k.token, t.ReplicationFactor)
	peers := append(a.peers[:0], p.peers()...)
	rank(peers, s.now, a.level, down[:])
	if s.swarm.shuffle {
		up := 0
		for up < len(peers) && down[up] == nil {
			up++
		}
		s.Shuffle(up, func(i, j int) { peers[i], peers[j] = peers[j], peers[i] })
	}
	sub := a.subject()
	*sub = subject{
		tenant: k.tenant, key: k.key, token: k.token,
		epoch: v.topology.Epoch, level: a.level, rf: t.ReplicationFactor, targets: a.targets[:len(peers)],
		sides: p.sides(peers), patience: patience{due: a.deadline},
	}
	sub.hedge = hedgeAfter(peers, coord.Majority(sub.rf))
	if a.reading {
		sub.hedge = hedgeAfter(peers, needed(sub.level, sub.rf))
	}
	for i, p := range peers {
		sub.targets[i] = target{node: p.node.UUID, down: down[i]}
		a.heard[i] = p.heard()
	}
}

// carryOut carries out the effects of the last event, as operation.carryOut
// does.
func (a *simAttempt) carryOut() {
	s := a.s
	fx := &a.fx
	if part := a.conditional(); part != nil {
		a.key.newest = max(a.key.newest, part.ballot.Timestamp)
		if fx.answer && part.err != nil {
			s.figures.unfinished++
		}
	}
	if !a.reading && a.edit == nil {
		s.noteVersion(a)
	}
	if fx.missed != 0 {
		a.noteMissed(fx)
	}
	if fx.answer {
		if a.answered {
			s.violate(a.key, "engine", "attempt %d answered twice", a.serial)
		}
		a.answered = true
		a.finished()
	}
	at := a.machine.wakeAt()
	if at < a.wakeAt {
		a.wakeAt = at
		s.plan(at, &simTimer{a, a.gen})
	}
	if fx.store != noStep {
		a.takeStep(fx.store)
	}
	select {
	case <-a.c.issuer.stuck:
		s.plan(s.now.add(s.upTo(20*time.Millisecond)), &simRenewal{a.c, a.c.process})
	default:
	}
	for _, send := range fx.sends[:fx.n] {
		a.send(send, fx.hold)
	}
	fx.reset()
	if a.answered && a.unanswered == 0 && a.awaited == 0 {
		a.recycle()
	}
}

func (a *simAttempt) send(send send, hold time.Duration) {
	s := a.s
	p := a.peers[send.target]
	n := p.replica.(*simLink).n
	call := s.newCall(&simCall{
		s: s, attempt: a, gen: a.gen, round: a.round, serial: a.serial, slot: a.slots, c: a.c, process: a.c.process, n: n, key: a.key,
		epoch: a.subject().epoch, generation: p.disk.generation(), heard: a.heard[send.target],
		kind: send.kind, intent: send.intent, hold: hold, phase: send.phase, target: send.target,
		learn: send.kind != coord.CallApply && !send.hedge, sentAt: s.now, deadline: a.deadline,
	})
	if a.slots == simSlots-1 {
		s.violate(a.key, "engine", "attempt %d makes too many calls", a.serial)
		return
	}
	a.open[a.slots/64] |= 1 << (a.slots % 64)
	a.slots++
	a.unanswered++
	if send.kind == coord.CallApply || send.kind == coord.CallPrepare || send.kind == coord.CallRelease {
		call.version = *a.machine.outgoing(send.phase)
	}
	if send.kind == coord.CallApply {
		call.record = s.sending(a, send.phase, &call.version, n)
	}
	p.sending(s.now)
	if s.traced(a.key) {
		s.note(a.key, "sent: %s", call)
	}
	call.depart()
}

// finish processes the answer to a call.
func (c *simCoordinator) finish(call *simCall) {
	s := c.s
	if c.process != call.process || !c.up {
		s.freeCall(call)
		return
	}
	if c.pausedUntil > s.now {
		s.plan(c.pausedUntil, call)
		return
	}
	if call.told.incarnation == call.n.incarnation { // answers of an earlier incarnation came over another connection
		c.links[call.n.index].hear(call.told)
	}
	if call.then != nil {
		if !call.copy {
			call.then(call)
		}
		s.freeCall(call)
		return
	}
	a := call.attempt
	if bit := uint64(1) << (call.slot % 64); a.gen != call.gen || a.open[call.slot/64]&bit == 0 {
		s.freeCall(call)
		return
	} else {
		a.open[call.slot/64] &^= bit
	}
	a.unanswered--
	if call.err != nil && !s.healed && s.chance(0.2) && !errors.Is(call.err, coord.ErrReplicaRejected) {
		c.links[call.n.index].downUntil = s.now.add(s.spread(2*time.Millisecond, 300*time.Millisecond))
	}
	c.peers[call.n.index].answered(s.now, time.Duration(s.now-call.sentAt), call.learn, call.err)
	if s.traced(a.key) {
		if call.err != nil {
			s.note(a.key, "failed: %s: %v", call, call.err)
		} else {
			s.note(a.key, "answered: %s: holds %s", call, s.name(&call.held.Head))
		}
	}
	newer := newerEpoch(call.err)
	switch {
	case !a.subject().counts(call.round, a.round):
	case newer != 0 && !a.isAnswered():
		a.outdate(newer)
	default:
		if call.phase == phaseClocks && !a.write.clocksOK && call.err == nil {
			a.seen = max(a.seen, call.held.Timestamp)
		}
		if call.phase == phasePrepare {
			a.heard[call.target] = a.peers[call.target].heard()
		}
		a.machine.reply(call.phase, int(call.target), answer{&call.held, call.valued, call.age, call.floor, call.err, call.version.Ballot()}, s.now, &a.fx)
	}
	s.freeCall(call)
	a.carryOut()
}

// finished passes the result to the simulator and the client.
func (a *simAttempt) finished() {
	if a.edit != nil {
		a.left = true
		a.finishedEdit()
		return
	}
	if a.op.done != nil {
		a.left = true
		if a.op.transfer != nil {
			a.s.checkAnswer(a)
		}
		a.op.done(a.read.err)
		return
	}
	a.s.checkAnswer(a)
	if a.left {
		return
	}
	a.left = true
	if a.s.strikes(faultAnswerLost) && !a.s.healed {
		a.op.cutOff()
		return
	}
	a.op.attemptEnded(a)
}

// abandon simulates a client that leaves before the answer.
func (a *simAttempt) abandon() {
	s := a.s
	if a.answered || a.left || a.edit != nil {
		return
	}
	a.left = true
	if s.traced(a.key) {
		s.note(a.key, "attempt %d: the client is gone", a.serial)
	}
	op := a.op
	if a.reading || a.c.pausedUntil > s.now {
		op.cutOff()
		return
	}
	outcome := a.write.abandon(errSimLost, &a.fx)
	s.checkOutcome(a, outcome)
	if outcome == coord.NotApplied {
		op.attemptFailed(coord.NotApplied, false)
	} else {
		op.cutOff()
	}
	// The client has left, so nobody receives this answer.
	if a.fx.answer {
		a.fx.answer, a.answered = false, true
	}
	a.carryOut()
}

func (a *simAttempt) recycle() {
	c, last := a.c, len(a.c.running)-1
	c.running[last].index = a.index
	c.running[a.index] = c.running[last]
	c.running = c.running[:last]
	*a = simAttempt{s: a.s, gen: a.gen + 1, records: a.records[:0]}
	a.s.freeAttempts = append(a.s.freeAttempts, a)
}

// simTimer wakes an attempt.
type simTimer struct {
	a   *simAttempt
	gen uint32
}

func (t *simTimer) happen() {
	a := t.a
	if a.gen != t.gen {
		return
	}
	s := a.s
	if a.c.pausedUntil > s.now {
		s.plan(a.c.pausedUntil, t)
		return
	}
	a.wakeAt = never
	if sub := a.subject(); sub.patience.waits() {
		revisit(a.peers[:len(sub.targets)], sub.targets, a.heard[:])
	}
	a.machine.wake(s.now, &a.fx)
	a.carryOut()
}

// simEntry is a key, with everything that is known about it.
type simEntry struct {
	index       int
	tenant      string
	key         string
	name        string // tenant/key
	token       ring.Token
	tenantIndex int
	places      []*simPlaces // by epoch
	owned       []bool       // by node: whether it was ever a replica

	records   map[identity]*record
	changes   map[coord.ChangeID]*simChange
	editors   map[*turn]*simRequest
	shown     coord.ChangeID // the newest that a client of an edit has seen
	newest    int64          // greatest timestamp of any version
	floor     coord.Head     // a quorum holds at least this, because a client was told so
	collected *record        // the greatest version that was collected
	last      *simChange     // the last change that was collected
	leased    bool           // only leases use the key
	holds     []simHold      // by client, if leased
}
