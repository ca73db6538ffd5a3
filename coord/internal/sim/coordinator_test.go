package sim

import (
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/kv"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/ring"
)

// simCoordinator is a coordinator process. It uses the engine's HLC, state
// machines and placement. The simulator takes the place of package kv.
type simCoordinator struct {
	s           *sim
	id          string
	index       int
	incarnation uint64
	process     uint32 // counts processes, whatever the incarnation is
	clock       simClock
	wrong       time.Duration // by which its clock is wrong even without faults
	up          bool
	pausedUntil protocol.Instant
	cutStore    protocol.Instant // the store cannot be reached until then

	// beforeUpgrade makes it choose the way of a stamped put as a release that names no versions does.
	beforeUpgrade bool

	hlc        *protocol.HLC
	env        protocol.Environment
	queue      kv.Queue
	updates    []*queuedUpdate // without a response
	peers      []*cluster.Peer // by node
	links      []*simLink      // by node
	view       *cluster.View
	tenants    []coord.Tenant // as last read
	parked     []*simRequest  // waiting for a tenant or a newer ring
	waiting    []simWait
	following  bool // it is loading a newer ring
	deaf       bool // metadata does not notify it of changes
	running    []*simAttempt
	gatherings []*simGathering // those that further writes can join
	recovering []bool          // by simKey.index: whether a recovery has begun with the key
	highest    int64           // highest reading of its clock in this incarnation
	issued     []int64         // highest timestamp issued in this incarnation, by simKey.index
}

// start begins a new process. It has only its id and what metadata stores.
func (c *simCoordinator) start() {
	s := c.s
	c.process++
	c.incarnation++
	c.up = true
	c.highest = 0
	writer := coord.Writer{ID: c.id, Incarnation: c.incarnation}
	c.hlc = protocol.NewHLC(writer, c.wall, s.lag, coord.DefaultMaxClockOffset)
	c.env = protocol.NewEnvironment(c.hlc, protocol.MaxHedges)
	c.queue = kv.Queue{}
	c.issued = make([]int64, len(s.keys))
	c.recovering = make([]bool, len(s.keys))
	c.links = nil
	c.peers = nil
	c.connect()
	c.waiting = nil
	c.following = false
	c.deaf = s.chance(s.swarm.deaf)
	// A process starts once metadata has responded.
	c.view = nil
	c.applyTopology(s.metadata.topology)
	c.tenants = slices.Clone(s.metadata.tenants)
	for i := range c.tenants {
		c.tenants[i].AsOf = s.metadata.topology.Epoch
	}
}

// wall corrects the clock as cluster.Clock does at worst: with the widest tolerance, and just after a start.
func (c *simCoordinator) wall() time.Time {
	walls := make([]int64, 0, maxSimNodes)
	now := c.s.now
	for _, p := range c.view.Members {
		if l := p.Replica.(*simLink); l.Unavailable() == nil {
			walls = append(walls, l.wall+int64(now))
		}
	}
	low, high := cluster.Middle(walls, len(c.view.Members))
	ns := cluster.CorrectClock(c.clock.read(now), low, high, cluster.MaxClockTolerance)
	c.highest = max(c.highest, ns)
	return time.Unix(0, ns)
}

// renew acquires a new incarnation when the wall clock has jumped back, as
// package cluster does.
func (c *simCoordinator) renew() {
	c.incarnation++
	c.hlc.Reincarnate(coord.Writer{ID: c.id, Incarnation: c.incarnation})
	c.highest = 0
	clear(c.issued)
}

// simRenewal is metadata's response to a coordinator that needs a new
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
	c.gatherings = nil
	updates := c.updates
	c.updates = nil
	for _, t := range updates {
		t.update.Callback = func(coord.UpdateResult, error) {}
		t.update.Leave(errSimLost)
		t.request.cutOff()
	}
	for _, a := range slices.Clone(c.running) {
		op := a.op
		wasLeft := a.left || a.responded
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

	key               *simKey
	level             coord.Level
	reading           bool
	named             bool           // it is the plain write of a named version
	machine           checkedMachine // write, read, update or that of multi
	write             protocol.Write
	read              protocol.Read
	update            *protocol.Update   // nil for a write or read
	multi             *simMultiKey       // nil for an operation on one key
	gathered          bool               // it is part of a gathering that has not responded
	shared            *coord.WriteResult // the response of that gathering, if it has acknowledged the write
	fx                protocol.Effects
	wakeAt            protocol.Instant
	deadline          protocol.Instant
	targets           [protocol.MaxTargets]protocol.Target
	peers             [protocol.MaxTargets]*cluster.Peer
	heartbeat         [protocol.MaxTargets]cluster.NodeClock
	round             uint32 // counts the rings that it was tried with
	slots             uint16
	open              [simSlots / 64]uint64 // outstanding calls, by slot
	outstanding       int
	late              []*lateResponse
	reaches           *simReplica // unless nil, the only replica at which the attempt's versions arrive
	idempotentRequest coord.IdempotentRequest
	step              uint32 // counts store steps
	awaited           uint32 // the store step that the state machine waits for, or 0
	responded         bool
	left              bool // its client has left

	// The following fields are only for the checks.
	fromRecord bool       // the response is the one in the idempotency record, whatever earlier Paxos rounds have found
	committed  coord.Head // the key's committed version when the attempt started
	seen       int64      // highest timestamp that it received before it issued a version
	known      coord.Head // the write's version when it was last checked
	sent       coord.Head // the version that was sent first
	record     *record    // of known
	records    []*record

	acceptances []acceptance // what the replicas have told a read
}

// simSlots is the maximum number of calls of an attempt.
const simSlots = 2048

// newAttempt returns an attempt at op on c, whose state machine has its replicas but is not prepared.
func (s *sim) newAttempt(c *simCoordinator, op *simRequest, level coord.Level, multi *simMultiKey) *simAttempt {
	var a *simAttempt
	if last := len(s.freeAttempts) - 1; last >= 0 {
		a = s.freeAttempts[last]
		s.freeAttempts = s.freeAttempts[:last]
	} else {
		a = &simAttempt{s: s}
	}
	s.attempts++
	a.c = c
	a.op = op
	a.key = op.key
	a.level = level
	a.serial = s.attempts
	a.index = len(c.running)
	c.running = append(c.running, a)
	a.reading = op.kind == requestGet
	a.multi = multi
	switch {
	case multi != nil:
		a.machine = &multi.machine
	case op.kind >= requestCreate:
		a.update = new(protocol.Update)
		a.machine = a.update
	case a.reading:
		a.machine = &a.read
	default:
		a.machine = &a.write
	}
	a.wakeAt = protocol.Never
	a.committed = op.key.committed
	a.deadline = s.now.Add(s.swarm.timeout)
	a.place(c.view, &c.tenants[op.key.tenantIndex])
	if s.traced(a.key) {
		s.note(a.key, "attempt %d on %s at %s, epoch %d: %s", a.serial, c.id, level, a.replicaPlan().Epoch, op)
	}
	return a
}

// begin starts an attempt at op on c, which must be up. It also returns the
// attempt's generation, because the attempt may already have ended.
func (s *sim) begin(c *simCoordinator, op *simRequest, level coord.Level) (*simAttempt, uint32) {
	a := s.newAttempt(c, op, level, nil)
	if targets := len(a.replicaPlan().Targets); targets > 0 && op.done == nil && s.strikes(faultPartialWrite) {
		a.reaches = a.peers[s.IntN(targets)].Replica.(*simLink).n
	}
	if op.done == nil {
		a.passPromises()
	}
	var attempt coord.AttemptID
	binary.BigEndian.PutUint64(attempt[:], uint64(a.serial))
	idempotencyKey := op.idempotencyKey
	switch {
	case a.update != nil:
		idempotencyKey = op.updates[0].Request.IdempotencyKey
		a.update.Prepare(c.env, a.deadline, op.updates, attempt)
	case a.reading:
		await := s.swarm.awaitRepair || s.healed || op.mode != protocol.ModeRead
		a.read.Prepare(c.env, a.deadline, c.wall(), protocol.ReadOptions{Mode: op.mode, AwaitRepair: await})
	default:
		req := coord.WriteRequest{
			Value: op.value, Delete: op.kind == requestDelete, TTL: op.ttl, IdempotencyKey: idempotencyKey,
		}
		a.named = op.namesVersion(c)
		if a.named {
			req.IdempotencyKey = ""
			req.Named = op.put.version
		}
		a.write.Prepare(c.env, a.deadline, &req, attempt)
		a.group = op.group
		if idempotencyKey == "" {
			a.group = new(effect)
		}
		if waits := c.gather(a, &req); waits {
			return a, a.gen
		}
	}
	if idempotencyKey != "" {
		a.idempotentRequest = coord.IdempotentRequest{
			Tenant: op.key.tenant, Key: op.key.key, IdempotencyKey: idempotencyKey,
		}
	}
	a.machine.Start(s.now, &a.fx)
	gen := a.gen
	a.dispatch()
	return a, gen
}

// backgroundRead starts a read that no client has requested.
func (c *simCoordinator) backgroundRead(k *simKey, mode protocol.ReadMode, done func(error)) {
	c.s.begin(c, &simRequest{s: c.s, key: k, kind: requestGet, level: coord.Quorum, mode: mode, done: done, running: 1},
		coord.Quorum)
}

// place chooses and ranks the replicas as operation.place does.
func (a *simAttempt) place(v *cluster.View, t *coord.Tenant) {
	s := a.s
	k := a.key
	if a.multi != nil {
		a.multi.placer = cluster.RoundPlacer{View: v, Token: k.token, ReplicationFactor: t.ReplicationFactor}
	}
	var down [protocol.MaxTargets]error
	p := &s.placement
	v.Place(p, t.Keyspace, k.token, t.ReplicationFactor)
	peers := append(a.peers[:0], p.Peers()...)
	cluster.Rank(peers, s.now, a.level, down[:])
	if s.swarm.shuffle {
		up := 0
		for up < len(peers) && down[up] == nil {
			up++
		}
		s.Shuffle(up, func(i, j int) { peers[i], peers[j] = peers[j], peers[i] })
	}
	asked := coord.Majority(t.ReplicationFactor)
	if a.reading {
		asked = protocol.Needed(a.level, t.ReplicationFactor)
	}
	sub := a.replicaPlan()
	*sub = protocol.NewReplicaPlan(k.tenant, k.key, k.token, a.level, a.deadline)
	trip := cluster.HedgeAfter(peers, asked) // The simulated nodes report no time for their commits.
	trips := protocol.Trips{Read: trip, Durable: trip}
	sub.Place(v.Topology.Epoch, t.ReplicationFactor, a.targets[:len(peers)], p.Sets(peers), trips)
	for i, p := range peers {
		sub.Targets[i] = protocol.Target{Node: p.Node.UUID, Down: down[i]}
		a.heartbeat[i] = p.NodeClock()
	}
}

// dispatch runs the effects of the last event, as operation.dispatch
// does.
func (a *simAttempt) dispatch() {
	s := a.s
	if a.shared != nil && a.outstanding == 0 {
		a.recycle()
		return
	}
	if a.gathered || a.shared != nil {
		return // Its own state machine has not started.
	}
	fx := &a.fx
	state := a.machine.Snapshot()
	if fx.Respond && state.ProposerFailed {
		s.figures.unfinished++
	}
	a.key.newest = max(a.key.newest, state.Ballot.Timestamp)
	for _, named := range state.Keys {
		k := s.keyNamed(a.key.tenant, named.Key)
		k.newest = max(k.newest, state.Ballot.Timestamp)
	}
	if !a.reading && a.update == nil && a.multi == nil {
		s.noteVersion(a)
	}
	if fx.Prepared {
		a.prepared()
	}
	for target, hint := range fx.Hints(a.machine.Plan()) {
		a.noteMissed(target, &hint)
	}
	if fx.Respond {
		if a.responded {
			s.violate(a.key, "engine", "attempt %d responded twice", a.serial)
		}
		a.responded = true
		a.finished()
	}
	at := a.machine.WakeAt()
	if at < a.wakeAt {
		a.wakeAt = at
		s.plan(at, &simTimer{a, a.gen})
	}
	if fx.Store != protocol.NoStep {
		a.takeStep(fx.Store)
	}
	select {
	case <-a.c.hlc.Stuck:
		s.plan(s.now.Add(s.upTo(20*time.Millisecond)), &simRenewal{a.c, a.c.process})
	default:
	}
	for _, send := range fx.Sends() {
		a.send(send)
	}
	fx.Reset()
	if a.responded && a.outstanding == 0 && a.awaited == 0 {
		a.recycle()
	}
}

func (a *simAttempt) send(send protocol.Send) {
	var content coord.Call
	a.fx.FillCall(&content, a.machine, send)
	a.sendCall(send, &content, simPart{})
}

// sendCall sends a call of the attempt's own state machine, or its part of a gathered call.
func (a *simAttempt) sendCall(send protocol.Send, content *coord.Call, part simPart) {
	s := a.s
	if a.multi != nil {
		a.deadline = a.multi.machine.Deadline()
	}
	p := a.peers[send.Target]
	n := p.Replica.(*simLink).n
	call := s.newCall(&simCall{
		s: s, attempt: a, gen: a.gen, round: a.round, serial: a.serial, slot: a.slots, c: a.c, process: a.c.process,
		n: n, key: a.key, part: part,
		epoch: a.replicaPlan().Epoch, heartbeat: a.heartbeat[send.Target],
		kind: content.Kind, intent: content.Intent, hold: content.Hold, repeats: content.Repeats, phase: send.Phase,
		target: send.Target, asks: content.Asks,
		learn: isSample(content.Kind) && !send.Hedge, sentAt: s.now, deadline: a.deadline,
	})
	if a.slots == simSlots-1 {
		s.violate(a.key, "engine", "attempt %d makes too many calls", a.serial)
		return
	}
	a.open[a.slots/64] |= 1 << (a.slots % 64)
	a.slots++
	a.outstanding++
	call.version = content.Version
	switch {
	case content.Kind == coord.CallApply:
		call.record = s.sending(a, send.Phase, &call.version, n)
		s.checkCopy(a, call.record)
	case a.multi == nil:
	case content.Kind == coord.CallRead:
		s.figures.rounds[roundFetched]++
		call.key = s.keyNamed(a.key.tenant, content.Key)
	default:
		call.key = s.keyNamed(a.key.tenant, content.Key)
		call.keys = content.Round
		call.multi = s.sendingRound(a, content)
	}
	p.Sending(s.now)
	if s.traced(a.key) {
		s.note(a.key, "sent: %s", call)
	}
	call.depart()
	a.releaseLate(send.Phase)
}

// isSample reports whether the latency of a kind of call decides when others are hedged.
func isSample(kind coord.CallKind) bool {
	return kind != coord.CallApply && kind != coord.CallAcceptKeys && kind != coord.CallReleaseKeys
}

// finish processes the response to a call.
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
	if call.reported.Incarnation == call.n.incarnation {
		// responses of an earlier incarnation came over another connection
		c.links[call.n.index].observe(call.reported)
	}
	a := call.attempt
	if bit := uint64(1) << (call.slot % 64); a.gen != call.gen || a.open[call.slot/64]&bit == 0 {
		s.freeCall(call)
		return
	} else {
		a.open[call.slot/64] &^= bit
	}
	a.outstanding--
	if call.err != nil && !s.healed && s.chance(0.2) && !errors.Is(call.err, coord.ErrReplicaRejected) {
		c.links[call.n.index].downUntil = s.now.Add(s.spread(2*time.Millisecond, 300*time.Millisecond))
	}
	c.peers[call.n.index].Responded(s.now, time.Duration(s.now-call.sentAt), call.learn, call.err)
	if s.traced(a.key) {
		if call.err != nil {
			s.note(a.key, "failed: %s: %v", call, call.err)
		} else {
			s.note(a.key, "responded: %s: holds %s", call, s.name(&call.held.Head))
		}
	}
	if s.swarm.transactions > 0 {
		c.recoverIfOverdue(call)
	}
	if call.part.of != nil {
		gen := a.gen
		call.part.finish(call)
		s.freeCall(call)
		if a.gen == gen {
			a.dispatch()
		}
		return
	}
	newer := protocol.NewerEpoch(call.err)
	switch {
	case !a.replicaPlan().Counts(call.round, a.round):
	case call.round != a.round && int(call.target) >= len(a.replicaPlan().Targets): // only a planted bug counts it
	case newer != 0 && !a.hasResponded():
		a.outdate(newer)
	default:
		if call.phase == protocol.PhaseClocks && !a.write.Snapshot().ClocksKnown && call.err == nil {
			a.seen = max(a.seen, call.held.Timestamp)
		}
		if a.reading && call.err == nil {
			a.noteAcceptances(call)
		}
		if call.phase == protocol.PhasePrepare {
			a.heartbeat[call.target] = a.peers[call.target].NodeClock()
		}
		if call.kind == coord.CallPrepareKeys && call.err == nil {
			s.noteReports(call.multi, call.reports)
		}
		a.machine.Reply(call.phase, int(call.target), protocol.Response{
			Held: &call.held, Valued: call.valued, Age: call.age, LowWaterMark: call.lowWaterMark,
			Undecided: call.undecided, Err: call.err, Sent: call.version.Ballot(),
			Promise: call.promise, Reports: call.reports, Key: call.key.key, Admitted: call.admitted,
		}, s.now, &a.fx)
	}
	s.freeCall(call)
	a.dispatch()
}

// finished passes the result to the simulator and the client.
func (a *simAttempt) finished() {
	if a.multi != nil {
		a.left = true
		a.finishedRound()
		return
	}
	if a.update != nil {
		a.left = true
		a.finishedUpdate()
		return
	}
	if a.op.done != nil {
		a.left = true
		a.op.done(a.err())
		return
	}
	a.s.checkResponse(a)
	if a.left {
		return
	}
	a.left = true
	if a.s.strikes(faultResponseLost) && !a.s.healed {
		a.op.cutOff()
		return
	}
	a.op.attemptEnded(a)
}

// abandon simulates a client that leaves before the response.
func (a *simAttempt) abandon() {
	s := a.s
	if a.responded || a.left || a.update != nil {
		return
	}
	a.left = true
	if s.traced(a.key) {
		s.note(a.key, "attempt %d: the client is gone", a.serial)
	}
	op := a.op
	if a.reading || a.gathered || a.c.pausedUntil > s.now {
		op.cutOff()
		return
	}
	outcome := a.write.Abandon(errSimLost, &a.fx)
	s.checkOutcome(a, outcome)
	if outcome == coord.NotApplied {
		op.attemptFailed(coord.NotApplied, false)
	} else {
		op.cutOff()
	}
	// The client has left, so nobody receives this response.
	if a.fx.Respond {
		a.fx.Respond = false
		a.responded = true
	}
	a.dispatch()
}

func (a *simAttempt) recycle() {
	c := a.c
	last := len(a.c.running) - 1
	c.running[last].index = a.index
	c.running[a.index] = c.running[last]
	c.running = c.running[:last]
	*a = simAttempt{s: a.s, gen: a.gen + 1, records: a.records[:0], acceptances: a.acceptances[:0]}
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
	a.wakeAt = protocol.Never
	if sub := a.replicaPlan(); sub.Waiting() {
		cluster.Revisit(a.peers[:len(sub.Targets)], sub.Targets, a.heartbeat[:])
	}
	a.machine.Wake(s.now, &a.fx)
	a.dispatch()
}

// simKey is a key, with everything that is known about it.
type simKey struct {
	index       int
	tenant      string
	key         string
	name        string // tenant/key
	token       ring.Token
	position    coord.Position
	tenantIndex int
	places      []*simPlaces // as sim.epochs
	owned       []bool       // by node: whether it was ever a replica

	fenced       uint64           // the last joint epoch whose fence is complete
	handedOver   uint64           // the last joint epoch in which the key was copied
	copyingUntil protocol.Instant // the deadline of the copy in progress

	records   map[identity]*record
	changes   map[coord.ChangeID]*simChange
	updaters  map[*protocol.UpdateRequest]*simRequest
	shown     coord.ChangeID // the newest that a client of an update has seen
	newest    int64          // highest timestamp of any version
	committed coord.Head     // a quorum holds at least this, because a client was told so
	collected *record        // the highest version that was collected
	last      *simChange     // the last change that was collected
	leased    bool           // only leases use the key
	holds     []simHold      // by client, if leased

	undecided []*simTransaction // those that may have promises for the key
	chosen    []chosenVersion   // in ascending order
}

// err returns the error of a read or write that has responded.
func (a *simAttempt) err() (err error) {
	if a.reading {
		_, err = a.read.Response()
	} else {
		_, err = a.writeResponse()
	}
	return err
}

// checkedMachine is a state machine that shows its state to the checks of invariants.
type checkedMachine interface {
	protocol.Machine
	Snapshot() protocol.Snapshot
}
