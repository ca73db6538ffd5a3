package sim

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

type callStage uint8

const (
	callArrives callStage = iota // at the node
	callSyncs
	callReturns // to the coordinator
)

// simCall is one copy of a call on a replica, on its way there or back. At any
// time, at most one event refers to it.
type simCall struct {
	s       *sim
	attempt *simAttempt // nil for a late delivery
	gen     uint32      // generation of attempt, which is reused
	round   uint32      // of the attempt: the number of its ring
	serial  int         // of the attempt, for traces
	slot    uint16      // number of the call in its attempt; only its first response counts
	c       *simCoordinator
	process uint32 // of c
	n       *simReplica
	stage   callStage
	copy    bool // a duplicate that the caller does not know about
	copied  bool // there are several copies of the call
	learn   bool
	part    simPart // zero unless the call is part of a gathered one

	kind         coord.CallKind
	hold         time.Duration
	repeats      bool
	asks         coord.NamedVersion
	admitted     bool
	valued       bool
	age          time.Duration
	settled      bool // the replica has decided on it
	intent       coord.Intent
	phase        protocol.Phase
	target       uint8
	sentAt       protocol.Instant
	deadline     protocol.Instant
	key          *simKey
	epoch        uint64
	heartbeat    cluster.NodeClock // by n, before version was decided on
	version      coord.Version
	record       *record // of version
	held         coord.Version
	reported     cluster.NodeClock // by n, with the response
	lowWaterMark int64
	undecided    int64
	promise      coord.PromiseState
	err          error

	// The following fields are for the calls of a multi-key round.
	multi   *simRound
	keys    *coord.Round
	reports []coord.KeyReport
}

// newCall takes a call from the free list, as a copy of like.
func (s *sim) newCall(like *simCall) *simCall {
	var call *simCall
	if last := len(s.freeCalls) - 1; last >= 0 {
		call = s.freeCalls[last]
		s.freeCalls = s.freeCalls[:last]
	} else {
		call = new(simCall)
	}
	*call = *like
	return call
}

func (s *sim) freeCall(call *simCall) {
	*call = simCall{}
	s.freeCalls = append(s.freeCalls, call)
}

func (call *simCall) happen() {
	switch call.stage {
	case callArrives:
		call.n.arrive(call)
	case callSyncs:
		call.n.commit(call)
	case callReturns:
		call.c.finish(call)
	}
}

// depart sends a call to its node. It may be lost.
func (call *simCall) depart() {
	s := call.s
	if s.schedule.intercepts(call) {
		return
	}
	if s.strikes(faultRejection) {
		call.err = errSimBusy
		call.stage = callReturns
		s.plan(s.now, call)
		return
	}
	// Independent losses would hardly ever leave different versions on several replicas of one key.
	if only := call.attempt.reaches; only != nil && only != call.n && call.kind == coord.CallApply && !s.healed {
		call.err = errSimReset
		call.stage = callReturns
		s.plan(s.now.Add(s.transit()), call)
		return
	}
	if call.kind == coord.CallAcceptKeys && call.multi.misses.has(call.n) {
		call.miss()
		return
	}
	if s.strikes(faultDuplicate) {
		call.duplicate(s.transit())
	}
	if s.strikes(faultLateDuplicate) {
		call.duplicate(s.spread(100*time.Millisecond, 3*time.Minute))
	}
	if call.c.links[call.n.index].cutOut > s.now || s.strikes(faultLoss) {
		call.lose()
		return
	}
	if s.strikes(faultReset) {
		call.duplicate(s.transit()) // it still arrives
		call.err = errSimReset
		call.stage = callReturns
		s.plan(s.now.Add(s.transit()), call)
		return
	}
	s.plan(s.now.Add(s.transit()), call)
}

// miss makes a call fail at its caller at once. It may still arrive, during a recovery or after it.
func (call *simCall) miss() {
	s := call.s
	if s.chance(s.swarm.stragglers) {
		call.duplicate(s.spread(5*time.Millisecond, time.Second))
	}
	call.err = errSimReset
	call.stage = callReturns
	s.plan(s.now.Add(s.transit()), call)
}

// duplicate makes another copy arrive after a delay.
func (call *simCall) duplicate(delay time.Duration) {
	call.copied = true
	twin := call.s.newCall(call)
	twin.copy = true
	call.s.plan(call.s.now.Add(delay), twin)
}

// respond sends the response back.
func (call *simCall) respond() {
	s := call.s
	call.stage = callReturns
	call.reported = cluster.NodeClock{Incarnation: call.n.incarnation, Clock: call.n.elapsed()}
	stale := (*coord.StaleRingError)(nil)
	if call.copied && call.err != nil && errors.Is(call.err, coord.ErrReplicaRejected) && !errors.As(call.err, &stale) {
		// A rejection promises that the call never takes effect. Nobody can
		// promise this for a duplicated call.
		call.err = errSimReset
	}
	if call.c.links[call.n.index].cutBack > s.now || s.strikes(faultLoss) {
		call.lose()
		return
	}
	call.mute()
	if call.attempt != nil && call.attempt.gen == call.gen && s.strikes(faultLateResponse) {
		call.withhold()
		return
	}
	s.plan(s.now.Add(s.transit()), call)
}

// mute may make a node silent for a coordinator, after it has told a read of a version that no other replica has.
func (call *simCall) mute() {
	s := call.s
	if s.swarm.mutes == 0 || s.healed || call.kind != coord.CallHead || call.attempt == nil || !call.attempt.reading {
		return
	}
	reported := call.key.records[identityOf(&call.held.Head)]
	if reported == nil || reported.storedBy.size() != 1 {
		return
	}
	hidesTransaction := slices.ContainsFunc(call.key.undecided, func(t *simTransaction) bool {
		return compareIdentity(&call.held.Head, &t.round.ballot) > 0
	})
	if hidesTransaction || s.chance(s.swarm.mutes) {
		link := call.c.links[call.n.index]
		link.cutOut = s.until(300*time.Millisecond, time.Second)
		s.noteNode(call.n, "%s is silent for %s until %v", call.n.id, call.c.id, time.Duration(link.cutOut))
	}
}

// lateResponse is a response that waits until its operation has moved on to another phase. A random delay would
// hardly ever end within a phase, which lasts only one round trip.
type lateResponse struct {
	phase protocol.Phase
	call  *simCall // nil once the response is on its way
}

// withhold makes a response late. It also arrives if the operation cannot move on without it.
func (call *simCall) withhold() {
	late := &lateResponse{call.phase, call}
	call.attempt.late = append(call.attempt.late, late)
	call.s.plan(call.s.until(20*time.Millisecond, time.Second), late)
}

func (l *lateResponse) happen() {
	if call := l.call; call != nil {
		l.call = nil
		call.s.plan(call.s.now.Add(call.s.transit()), call)
	}
}

// releaseLate sends most of the late responses of other phases, when an attempt makes a call.
func (a *simAttempt) releaseLate(phase protocol.Phase) {
	for _, late := range a.late {
		if late.call != nil && late.phase != phase && a.s.chance(0.7) {
			late.happen()
		}
	}
}

// lose makes the call fail at its caller, who learns about it late.
func (call *simCall) lose() {
	s := call.s
	if call.copy {
		s.freeCall(call)
		return
	}
	if s.traced(call.key) {
		s.note(call.key, "lost: %s", call)
	}
	call.stage = callReturns
	call.err = errSimLost
	s.plan(max(call.deadline, s.now), call)
}

// transit returns how long a message travels.
func (s *sim) transit() time.Duration {
	if s.strikes(faultDelay) {
		return s.spread(10*time.Millisecond, 2*time.Second)
	}
	return s.swarm.latency[0] + s.upTo(s.swarm.latency[1])
}

// simLink is the connection of a coordinator to a node.
type simLink struct {
	coord.Replica // only Unavailable is ever called
	s             *sim
	n             *simReplica
	downUntil     protocol.Instant // the coordinator knows that the node is down
	cutOut        protocol.Instant // requests are lost until then
	cutBack       protocol.Instant // responses are lost until then
	heartbeat     cluster.NodeClock
	heartbeatAt   protocol.Instant
	wall          int64 // the node's wall clock when it was heard, at instant 0
}

// Heartbeat returns the latest known reading of the node's own clock.
func (l *simLink) Heartbeat() coord.Heartbeat {
	l.listen()
	return coord.Heartbeat{Incarnation: l.heartbeat.Incarnation, Clock: l.heartbeat.Clock}
}

// observe records a reading of the node's own clock.
func (l *simLink) observe(h cluster.NodeClock) {
	if h.Incarnation > l.heartbeat.Incarnation ||
		(h.Incarnation == l.heartbeat.Incarnation && h.Clock > l.heartbeat.Clock) {
		l.heartbeat = h
		l.heartbeatAt = l.s.now
		if h.Incarnation == l.n.incarnation {
			// Here responses can be delayed for longer than the lifetime of a
			// message. A real connection gives up on a silent node long before
			// that.
			l.heartbeatAt = l.s.now.Add(h.Clock - l.n.elapsed())
			l.wall = l.n.clock.read(l.s.now) - int64(l.s.now)
		}
	}
}

// listen receives the clock of a node that was idle for a while.
func (l *simLink) listen() {
	now := l.s.now
	if l.heartbeat.Incarnation != 0 && time.Duration(now-l.heartbeatAt) < l.s.swarm.messageLifetime/4 {
		return
	}
	if n := l.n; n.up && n.pausedUntil <= now && l.cutOut <= now && l.cutBack <= now {
		l.observe(cluster.NodeClock{Incarnation: n.incarnation, Clock: n.elapsed()})
	}
}

func (l *simLink) Unavailable() error {
	l.listen()
	if l.downUntil > l.s.now || l.heartbeat.Incarnation == 0 {
		return errSimLinkDown
	}
	return nil
}

func (call *simCall) String() string {
	what := call.kind.String()
	if call.attempt != nil {
		what = call.phase.String() + " " + what
	}
	if call.multi != nil {
		for _, k := range call.multi.keys {
			what += " " + k.key
		}
	}
	if call.kind == coord.CallApply || call.multi != nil {
		what += " " + call.s.name(&call.version.Head)
	}
	what += fmt.Sprintf(" at epoch %d", call.epoch)
	if call.attempt != nil {
		what += fmt.Sprintf(" of attempt %d", call.serial)
	}
	return fmt.Sprintf("%s, %s and %s", what, call.c.id, call.n.uuid)
}
