package sim

import (
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/acceptor"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// simClock is an incorrect wall clock.
type simClock struct {
	skew  time.Duration
	drift int64 // parts per million
}

func (c *simClock) read(now protocol.Instant) int64 {
	return worldEpoch.UnixNano() + int64(now) + int64(c.skew) + int64(now)/1_000_000*c.drift
}

// simReplica is a storage node, reduced to one register per key. Package acceptor
// makes its decisions. A crash loses nothing that was acknowledged.
// Versions that were being synced may or may not survive.
type simReplica struct {
	s           *sim
	id          string
	uuid        string
	index       int
	clock       simClock
	data        []simHeld        // by simKey.index; durable
	lowWater    map[uint16]int64 // its low-water marks, by range; durable
	promisedFar map[uint16]int64 // what the marks must reach at the next start, for promises far ahead; durable
	promises    *acceptor.Promises
	promised    int64   // all ballots that were promised before the current epoch are below it; durable
	dropped     []int64 // highest timestamps that it dropped for any reason
	epoch       uint64  // the highest it knows; durable
	incarnation uint64  // its incarnation
	rate        int64   // of its own clock: too fast by this many parts per million
	startedAt   protocol.Instant
	up          bool
	dead        bool // for good
	pausedUntil protocol.Instant
	fullUntil   protocol.Instant
	syncing     []*simCall

	multiKey     *acceptor.MultiKeyPromises
	disk         promiseDisk
	promisesFrom uint64 // as its catalog has it; durable
	drained      uint64 // the last draining epoch in which it has reported no promise
}

// simHeld is what a replica holds for a key, with the simulator's knowledge
// about it.
type simHeld struct {
	version coord.Version
	record  *record
	since   protocol.Instant
	changed time.Duration // by the node's own clock: when it received the newest change
}

// elapsed returns the node's own clock, which counts from its start and never
// goes back.
func (n *simReplica) elapsed() time.Duration {
	d := time.Duration(n.s.now - n.startedAt)
	return d + d/1_000_000*time.Duration(n.rate)
}

// start begins a new incarnation.
func (n *simReplica) start() {
	n.up = true
	n.incarnation++
	n.startedAt = n.s.now
	stored := int64(0)
	if n.promises != nil {
		stored = n.promises.Stored()
	}
	n.promises = acceptor.NewPromises(stored, func() time.Time { return time.Unix(0, n.clock.read(n.s.now)) },
		coord.DefaultMaxClockOffset)
	for at, mark := range n.promisedFar {
		n.lowWater[at] = max(n.lowWater[at], mark)
	}
	n.loadPromises()
	for _, c := range n.s.coordinators {
		if n.s.healed || n.s.chance(0.8) { // the coordinator has noticed that the connection broke
			c.links[n.index].heartbeat = cluster.NodeClock{}
		}
	}
	for i := range n.data {
		n.data[i].changed = 0
	}
}

// knows compares the epoch of a call with the node's own, and adopts a higher
// one. It is part of the call's transaction.
func (n *simReplica) knows(epoch uint64) error {
	if epoch < n.epoch {
		return &coord.StaleRingError{Epoch: n.epoch}
	}
	n.adoptEpoch(epoch)
	return nil
}

func (n *simReplica) adoptEpoch(epoch uint64) {
	if epoch > n.epoch {
		n.epoch = epoch
		n.promised = n.promises.Stored()
	}
}

// fresh checks the age of a mutation by the node's own clock.
func (n *simReplica) fresh(call *simCall) error {
	if call.heartbeat.Incarnation == 0 {
		return nil
	}
	switch {
	case call.heartbeat.Incarnation != n.incarnation:
		return errSimRestarted
	case n.elapsed()-call.heartbeat.Clock > n.s.swarm.messageLifetime:
		return errSimLate
	}
	return nil
}

func (n *simReplica) arrive(call *simCall) {
	s := n.s
	switch {
	case n.pausedUntil > s.now:
		s.plan(n.pausedUntil, call)
		return
	case !n.up:
		call.err = errSimNoConnection
		call.respond()
		return
	}
	held := &n.data[call.key.index].version
	switch {
	case call.kind == coord.CallRead || call.kind == coord.CallHead:
		call.err = n.knows(call.epoch)
		if call.err == nil {
			call.held = *held
			var inRound int64
			call.promise, _, inRound = n.multiKey.State(&call.key.position, &held.Head, n.elapsed)
			call.lowWaterMark, call.undecided = n.promises.Report(&call.key.position, &held.Head,
				n.lowWaterMark(call.key))
			call.undecided = max(call.undecided, inRound)
			if reported := n.data[call.key.index].record; reported != nil && call.promise == coord.NoPromise {
				reported.unwarned = true
			}
			if call.kind == coord.CallHead {
				call.held.Value = nil
			}
		}
		call.respond()
	case call.kind == coord.CallRelease:
		n.promises.Release(&call.key.position, call.version.Ballot())
		call.respond()
	case n.fullUntil > s.now && (call.kind == coord.CallApply || call.kind == coord.CallAcceptKeys):
		s.strike(faultDiskFull)
		call.err = coord.ErrDiskFull
		call.respond()
	default:
		call.stage = callSyncs
		n.syncing = append(n.syncing, call)
		s.plan(s.now.Add(s.swarm.sync[0]+s.upTo(s.swarm.sync[1])), call)
	}
}

// commit finishes the sync of an apply and acknowledges it.
func (n *simReplica) commit(call *simCall) {
	for i, c := range n.syncing {
		if c == call {
			n.syncing[i] = n.syncing[len(n.syncing)-1]
			n.syncing = n.syncing[:len(n.syncing)-1]
			break
		}
	}
	switch {
	case call.kind == coord.CallPrepare:
		n.prepare(call)
	case call.kind == coord.CallReleaseKeys:
		n.multiKey.Release(call.content(), n.elapsed(), &n.disk)
	case call.keys != nil:
		n.decideRound(call)
	case !call.settled:
		n.apply(call)
	}
	call.respond()
}

// prepare promises a ballot. It gets its response after everything that came before it for the same
// key.
func (n *simReplica) prepare(call *simCall) {
	s := n.s
	k := call.key
	for _, earlier := range n.syncing {
		if earlier.key == k && earlier.kind == coord.CallApply && !earlier.settled {
			n.apply(earlier)
			earlier.settled = true
		}
	}
	call.err = n.knows(call.epoch)
	if call.err == nil {
		call.err = n.fresh(call)
	}
	if call.err == nil {
		call.err = n.guard(call)
	}
	held := &n.data[k.index].version
	var cover acceptor.Cover
	if call.err == nil {
		_, call.undecided = n.promises.Report(&k.position, &held.Head, n.lowWaterMark(k))
		call.admitted, cover, call.err = n.promises.PrepareAndAnswer(
			call.content(), &k.position, &held.Head, n.lowWaterMark(k), n.elapsed())
	}
	if s.traced(k) {
		s.note(k, "%s is asked to promise %s: holds %s, %v",
			n.id, s.when(call.version.Timestamp), s.name(&held.Head), call.err)
	}
	if call.err != nil {
		return
	}
	n.cover(k, cover)
	call.age = n.elapsed() - n.data[k.index].changed
	call.held = *held
	call.lowWaterMark = n.lowWaterMark(k)
	call.valued = !s.chance(0.1)
	if !call.valued {
		call.held.Value = nil
	}
}

// cover makes a promise durable.
func (n *simReplica) cover(k *simKey, cover acceptor.Cover) {
	n.s.agreed = max(n.s.agreed, cover.Stored)
	if cover.LowWaterMark != 0 {
		at := coord.RangeOf(k.token)
		n.promisedFar[at] = max(n.promisedFar[at], cover.LowWaterMark)
		k.newest = max(k.newest, cover.LowWaterMark) // The mark for a named version is a little above that version.
	}
}

// promisedAhead reports whether the node has promises that its clock has not reached.
func (n *simReplica) promisedAhead() bool {
	highest := n.promises.Stored()
	for _, mark := range n.lowWater {
		highest = max(highest, mark)
	}
	for _, mark := range n.promisedFar {
		highest = max(highest, mark)
	}
	return highest > n.clock.read(n.s.now)
}

// apply stores the version of a call if Admit allows it.
func (n *simReplica) apply(call *simCall) {
	s := n.s
	held := &n.data[call.key.index]
	call.err = n.knows(call.epoch)
	if call.err == nil {
		call.err = n.fresh(call)
	}
	if call.err == nil {
		call.err = n.guard(call)
	}
	if call.err != nil {
		if s.traced(call.key) {
			s.note(call.key, "%s rejected %s: %v", n.id, call, call.err)
		}
		return
	}
	wall := time.Unix(0, n.clock.read(s.now))
	promised := n.promises.Of(&call.key.position)
	store, err := acceptor.Admit(&held.version.Head, n.lowWaterMark(call.key), promised, &call.version.Head,
		call.intent, wall, coord.DefaultMaxClockOffset)
	if err != nil {
		call.err = err
		if s.traced(call.key) {
			s.note(call.key, "%s rejected %s from %s: %v", n.id, s.name(&call.version.Head), call.c.id, err)
		}
		return
	}
	n.cover(call.key, n.promises.Accept(&call.key.position, &call.version.Head, store, n.elapsed()))
	if store {
		n.store(call.key, &call.version, call.record, call.epoch)
	}
	call.held = coord.Version{Head: held.version.Head}
}

// store replaces what the node holds for a key, for a call of an epoch.
func (n *simReplica) store(k *simKey, v *coord.Version, r *record, epoch uint64) {
	s := n.s
	held := &n.data[k.index]
	if s.traced(k) {
		s.note(k, "%s stored %s, had %s", n.id, s.name(&v.Head), s.name(&held.version.Head))
	}
	s.storing(n, k, held, *v, r)
	if held.version.Change() != v.Change() {
		held.changed = n.elapsed()
	}
	held.version = *v
	held.record = r
	held.since = s.now
	if s.swarm.transactions > 0 {
		s.noteStored(n, k, r, epoch)
	}
}

// lowWaterMark returns the low-water mark of a key's range.
func (n *simReplica) lowWaterMark(k *simKey) int64 { return n.lowWater[coord.RangeOf(k.token)] }

// raise raises the low-water mark of a key's range.
func (n *simReplica) raise(k *simKey, timestamp int64) {
	n.lowWater[coord.RangeOf(k.token)] = max(n.lowWaterMark(k), timestamp)
}

// drop removes what the node holds for a key.
func (n *simReplica) drop(k *simKey) {
	held := &n.data[k.index]
	if n.s.traced(k) && held.version.Exists() {
		n.s.note(k, "%s dropped %s", n.uuid, n.s.name(&held.version.Head))
	}
	n.dropped[k.index] = max(n.dropped[k.index], held.version.Timestamp)
	*held = simHeld{}
}

// crash takes the node down. What it was syncing may or may not be durable,
// and is not acknowledged.
func (n *simReplica) crash() {
	s := n.s
	n.up = false
	for _, call := range n.syncing {
		switch {
		case call.keys != nil && s.chance(0.5):
			n.decideRound(call)
		case call.kind == coord.CallApply && !call.settled && s.chance(0.5):
			n.apply(call)
		}
		call.err = errSimReset
		call.stage = callReturns
	}
	n.syncing = n.syncing[:0]
}

// absent is the error of a call that may be sent again.
type absent string

func (e absent) Error() string { return string(e) }

func (absent) Unwrap() []error { return []error{coord.ErrReplicaRejected, coord.ErrReplicaUnavailable} }

var (
	errSimNoConnection = absent("replica unavailable: connection refused")
	errSimReset        = fmt.Errorf("%w: connection reset", coord.ErrReplicaUnavailable)
	errSimLost         = fmt.Errorf("%w: deadline exceeded", coord.ErrReplicaUnavailable)
	errSimRestarted    = absent("the message was sent to another incarnation")
	errSimLate         = fmt.Errorf("%w: the message is too old", coord.ErrReplicaRejected)
	errSimBusy         = absent("too many calls wait")
	errSimLinkDown     = fmt.Errorf("%w: the link is down", coord.ErrReplicaUnavailable)
	errSimStoreFailed  = fmt.Errorf("%w: it failed", coord.ErrIdempotencyUnavailable)
	errSimStoreLost    = fmt.Errorf("%w: deadline exceeded", coord.ErrIdempotencyUnavailable)
)
