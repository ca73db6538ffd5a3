package protocol

import (
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Read is the state machine of a read.
//
//	asking -> [fetching ->] [writing back ->] [contending ->] responded [-> repairing]
//	   ^----------- preempted ----'
//
// A read asks the preferred replica for the whole version, and as many further replicas as the level needs for the
// head only. If the replicas agree, the read responds. Otherwise the highest version must be on a majority before
// the read responds, or a later read might miss the version that this read has returned.
type Read struct {
	ReplicaPlan
	hlc      *HLC
	mode     ReadMode
	wall     time.Time // wall is the time against which the read checks expiry, usually when the read began.
	stage    readStage
	began    Instant // began is when the read began, or last restarted.
	deadline Instant
	hedgeAt  Instant
	hedges   *hedgeBudget
	overdue  bool // overdue lets the next hedged call ignore the limit on hedges, as a replica is silent.
	// giveUp limits how long a phase of the read waits for silent replicas while a quorum is lacking. linger limits how
	// long a phase that has its quorum waits for the remaining replicas.
	giveUp, linger countdown
	stragglers     Set // stragglers are the replicas that the read has stopped waiting for after having a quorum.
	// awaitRepair delays the response until all stale replicas that were found are repaired, instead of a majority.
	awaitRepair bool
	// transfer receives the version found, for a backup or a watch, and may supply a version to import. It may be nil.
	transfer *Transfer
	headOnly bool
	hurried  bool // hurried is set once the import of a backup version stops waiting for replicas beyond a quorum.

	asks   quorumCall
	heads  [MaxTargets]coord.Head // heads[i] is the highest version that replica i has returned.
	valued Set                    // valued are the replicas that were asked for the value, and have not failed.
	best   coord.Version          // best is the highest version found. best.Value is valid only if r.value is set.
	value  bool                   // value is set if the read has the value of the highest version (r.best), or needs to fetch none.
	// passedOver is set if a replica reported a higher version after the read had settled on the one to return (r.best).
	passedOver     bool
	undecided      int64          // undecided is the highest Paxos ballot timestamp that a replica promised to an unfinished change.
	oldestPriority coord.Priority // oldestPriority is the claim on the key (coord.Priority) of the oldest waiting request.

	fetches   quorumCall // fetches tracks the replicas that were asked for the highest version's value.
	repairs   quorumCall // repairs tracks the replicas that the highest version was written back to.
	sentLower Set        // sentLower are the replicas that were repaired before a still higher version was found.
	conflict  conflict
	pending   int          // pending counts the read's calls to replicas that are in flight, except those of Paxos rounds.
	rereads   int          // rereads counts the restarts after a Paxos promise had blocked the write-back.
	preempted coord.Ballot // preempted is the last version whose write-back a Paxos promise has blocked.
	proposer  *proposer    // proposer is nil unless the read continues with rounds of Paxos.

	result coord.ReadResult
	err    error
}

type readStage uint8

const (
	readAsking readStage = iota
	readFetching
	readWritingBack
	readContending // The read's proposer runs rounds of Paxos.
	readResponded
)

// ReadOptions says what a read does besides returning a value. The zero value is a client's read.
type ReadOptions struct {
	Mode ReadMode
	// AwaitRepair delays the response until all stale replicas that were found are repaired, instead of a majority.
	AwaitRepair bool
	Transfer    *Transfer // Transfer, unless nil, receives the whole version found, and may supply a version to import.
	// HeadOnly makes the read fetch only the version's metadata, unless the value is needed to repair a replica.
	HeadOnly bool
	// Priority asks requests that began later to leave the key alone. The asked replicas remember it for PriorityFor.
	Priority    coord.Priority
	PriorityFor time.Duration
	// At is the time against which the read checks expiry. If At is zero, the read uses the time at which it began.
	At time.Time
}

// Prepare sets up a zero Read whose ReplicaPlan is filled in. Values that have expired at the time wall count as absent.
func (r *Read) Prepare(env Environment, deadline Instant, wall time.Time, options ReadOptions) {
	env.hedges.earn()
	r.hlc, r.hedges, r.deadline, r.wall = env.hlc, env.hedges, deadline, wall
	r.mode, r.awaitRepair, r.transfer = options.Mode, options.AwaitRepair, options.Transfer
	r.headOnly, r.priority, r.priorityFor = options.HeadOnly, options.Priority, options.PriorityFor
	if !options.At.IsZero() {
		r.wall = options.At
	}
}

// Response returns the result of a read that has responded.
func (r *Read) Response() (coord.ReadResult, error) { return r.result, r.err }

// Decided returns the highest version found, and a pair of concurrent versions if any was seen. Each may be zero.
func (r *Read) Decided() (version, winner, loser coord.Head) {
	return r.best.Head, r.conflict.winner, r.conflict.loser
}

// Start implements Machine.
func (r *Read) Start(now Instant, fx *Effects) {
	r.asks.open(r.Targets, r.at(r.level))
	r.fetches.open(r.Targets, groups{{voters: FirstN(len(r.Targets)), need: 1}})
	r.repairs.open(r.Targets, r.at(coord.Quorum))
	if r.mode == ModeCopy {
		old, next := &r.sets[0], &r.sets[1]
		r.asks.open(r.Targets, groups{{old.members, old.fence}, {next.members, next.quorum}})
		// The replicas from before the migration vote on the write-back too, as one may have promised a higher ballot.
		r.repairs.open(r.Targets, groups{{old.members, old.fence}, {next.members, next.quorum}})
	}
	r.began, r.hedgeAt = now, now.Add(r.hedgeAfter)
	r.value = true // No version has been found yet, so there is no value to fetch.
	if r.restores() {
		// The version from the backup is treated like a version that a replica returned.
		r.best = *r.transfer.Restored
	}
	r.ask(now, fx)
}

// Restart starts again with the replicas in r.ReplicaPlan, which may come from a newer ring.
// The caller must not pass in responses to earlier calls afterwards.
func (r *Read) Restart(now Instant, fx *Effects) {
	switch r.stage {
	case readResponded:
		return
	case readContending:
		r.proposer.restart(now, fx)
		r.conclude(fx)
		return
	}
	*r = Read{ReplicaPlan: r.ReplicaPlan, hlc: r.hlc, mode: r.mode,
		wall: r.wall, deadline: r.deadline, hedges: r.hedges,
		awaitRepair: r.awaitRepair, transfer: r.transfer, headOnly: r.headOnly,
		rereads: r.rereads, preempted: r.preempted}
	r.Start(now, fx)
}

func (r *Read) call(kind coord.CallKind, intent coord.Intent, p Phase, target int, fx *Effects) {
	r.pending++
	fx.call(kind, intent, p, target)
}

// poll continues after a wait for unreachable replicas, which may be back.
func (r *Read) poll(now Instant, fx *Effects) {
	r.asks.readmit(r.Targets)
	r.fetches.readmit(r.Targets)
	r.repairs.readmit(r.Targets)
	r.hedgeAt = now.Add(r.hedgeAfter)
	switch r.stage {
	case readAsking:
		r.ask(now, fx)
	case readFetching:
		r.fetch(now, fx)
	case readWritingBack:
		r.writeBack(now, fx)
	}
}

func (r *Read) ask(now Instant, fx *Effects) {
	if r.asks.tally.verdict() == lost {
		if !r.awaitsReplicas(&r.asks, now) {
			r.fail(r.asks.shortfall("read", &r.ReplicaPlan), fx)
		}
		return
	}
	for {
		i, ok := r.asks.next()
		if !ok && r.mode != ModeRead {
			i, ok = r.asks.spare()
		}
		if !ok {
			return
		}
		if r.valued == 0 && !r.restores() && !r.headOnly {
			r.valued = r.valued.With(i)
			r.call(coord.CallRead, 0, phaseRead, i, fx)
		} else {
			r.call(coord.CallHead, 0, phaseRead, i, fx)
		}
	}
}

// Reply implements Machine.
func (r *Read) Reply(p Phase, i int, a Response, now Instant, fx *Effects) {
	if p >= PhasePrepare {
		r.proposer.reply(p, i, a, now, fx)
		r.conclude(fx)
		// Replicas that missed the result of the read's Paxos rounds get hints, even if they fail after the response.
		if r.proposer.stage == proposerEnded {
			r.proposer.hint(fx)
		}
		return
	}
	r.pending--
	held, err := a.Held, a.Err
	if err == nil && held.Compare(&r.heads[i]) > 0 {
		r.heads[i] = held.Head
	}
	switch p {
	case phaseRead:
		if err == nil {
			r.undecided, r.oldestPriority = max(r.undecided, a.Undecided), r.oldestPriority.Older(a.Priority)
		}
		r.readReply(i, held, err, now, fx)
	case phaseFetch:
		r.fetchReply(i, held, err, now, fx)
	case PhaseRepair:
		r.repairReply(i, err, now, fx)
	}
}

func (r *Read) readReply(i int, held *coord.Version, err error, now Instant, fx *Effects) {
	if err != nil {
		r.asks.fail(i, err)
		r.valued = r.valued.without(i)
		if r.stage == readAsking {
			r.ask(now, fx)
			r.settleOnce(now, fx)
		}
		r.checkBackground(fx)
		return
	}
	r.asks.tally.ack(i)
	switch r.stage {
	case readAsking:
		r.meet(i, held)
		r.settleOnce(now, fx)
	case readFetching:
		// A late reply with the value of the highest version found, or of a higher one, ends the wait for that value.
		if r.valued.has(i) && held.Compare(&r.best.Head) >= 0 {
			r.meet(i, held)
			r.settle(now, fx)
			return
		}
		r.passedOver = r.passedOver || held.Compare(&r.best.Head) > 0
		// The read soon asks another replica for the value, in case the replica that it is fetching from is silent.
		r.hedgeAt = min(r.hedgeAt, nextHedge(now, r.hedgeAfter))
	case readWritingBack:
		r.passedOver = r.passedOver || held.Compare(&r.best.Head) > 0
		if r.mode != ModeRead { // A read that copies, repairs or restores a key also repairs replicas that respond late.
			r.repairStale(fx)
		}
	case readResponded:
		r.meet(i, held)
		r.checkBackground(fx)
	}
}

// meet records a version that replica i holds. The version includes the value if the replica was asked for the value.
func (r *Read) meet(i int, held *coord.Version) {
	r.conflict.note(&r.best.Head, &held.Head)
	full := r.valued.has(i) || held.Tombstone || held.Stripped
	switch order := held.Compare(&r.best.Head); {
	case order > 0:
		r.best, r.value, r.sentLower = *held, full, r.repairs.asked
	case order == 0 && (held.Stripped || full && !r.value):
		r.best.TakeValue(held)
		r.value = true
	}
}

// holders returns the replicas that are known to hold r.best, the highest version found, or an even higher version.
func (r *Read) holders() Set {
	var s Set
	for i := range r.Targets {
		if r.heads[i].Exists() && r.heads[i].Compare(&r.best.Head) >= 0 {
			s = s.With(i)
		}
	}
	return s
}

// stale returns the replicas that responded with less than the highest version found.
func (r *Read) stale() Set { return r.asks.tally.yes &^ r.holders() }

// settleOnce calls settle as soon as enough replicas have responded for the consistency level. A read that copies,
// repairs or restores (see ReadMode) first waits for the other replicas.
func (r *Read) settleOnce(now Instant, fx *Effects) {
	if r.stage != readAsking || r.asks.tally.verdict() != won {
		return
	}
	if r.mode != ModeRead && !r.hurried && r.lingers(r.asks.outstanding(), now) {
		return
	}
	r.settle(now, fx)
}

// settle responds, fetches the value, writes back or starts Paxos, once enough replicas have reported their versions.
func (r *Read) settle(now Instant, fx *Effects) {
	if !r.best.Exists() {
		r.respond(fx)
		if r.level == coord.One {
			r.askRest(fx)
		}
		return
	}
	if r.supersedes(&r.best.Head) {
		// The replicas hold an older change than the imported one, but under a higher ballot, so the import needs Paxos.
		r.compete(0, now, fx)
		return
	}
	if (r.restores() || r.headOnly && !r.mayBeExtended()) && r.stale() == 0 {
		// Enough replicas hold the highest version found (r.best) or a higher version, and the value is not needed.
		r.respond(fx)
		return
	}
	if !r.value {
		r.enter(readFetching, now)
		r.fetch(now, fx)
		return
	}
	if r.level == coord.One {
		r.respond(fx)
		r.askRest(fx)
		return
	}
	if r.mayBeExtended() {
		r.compete(0, now, fx)
		return
	}
	if r.stale() == 0 {
		// No write-back is needed: the replicas that responded are a majority, and all hold the highest version.
		r.respond(fx)
		return
	}
	r.enter(readWritingBack, now)
	r.repairs.tally.yes = r.holders()
	r.writeBack(now, fx)
}

// enter moves the read's state machine to a stage, and resets the timers for hedges and waits.
func (r *Read) enter(stage readStage, now Instant) {
	r.stage, r.giveUp, r.linger = stage, 0, 0
	r.hedgeAt = nextHedge(now, r.hedgeAfter)
	r.overdue = true
}

// fetch asks one replica that holds the highest version found for that version's value.
func (r *Read) fetch(now Instant, fx *Effects) {
	candidates := r.holders() &^ r.fetches.asked &^ r.fetches.tally.no
	if candidates == 0 {
		outstanding := r.fetches.asked&^r.fetches.tally.no != 0
		if !outstanding && !(r.holders()&r.fetches.absent != 0 && r.retry.lasts(now)) {
			r.fail(r.fetches.shortfall("read", &r.ReplicaPlan), fx)
		}
		return
	}
	i := candidates.first()
	r.fetches.asked = r.fetches.asked.With(i)
	r.valued = r.valued.With(i)
	r.call(coord.CallRead, 0, phaseFetch, i, fx)
}

func (r *Read) fetchReply(i int, held *coord.Version, err error, now Instant, fx *Effects) {
	if err == nil && held.Compare(&r.best.Head) < 0 {
		err = fmt.Errorf("%w: it responded with an older version than before", coord.ErrReplicaUnavailable)
	}
	if err != nil {
		r.fetches.fail(i, err)
		if r.stage == readFetching {
			r.fetch(now, fx)
		}
		return
	}
	switch r.stage {
	case readFetching:
		r.meet(i, held)
		r.settle(now, fx)
	case readResponded:
		r.meet(i, held)
		r.repairStale(fx)
	}
}

func (r *Read) outgoing(p Phase) *coord.Version {
	if p >= PhasePrepare {
		return r.proposer.outgoing(p)
	}
	return &r.best
}

// Responded implements Machine.
func (r *Read) Responded() bool { return r.stage == readResponded }

// Cancel implements Machine.
func (r *Read) Cancel(err error, fx *Effects) { r.fail(err, fx) }

func (r *Read) respond(fx *Effects) {
	if r.transfer != nil {
		r.fillTransfer()
	}
	if r.best.Live(r.wall) {
		r.result = coord.ReadResult{
			Value: r.best.Value, Type: r.best.Type, Clock: r.best.Clock, Change: r.best.Change(),
			Expires: r.best.Expires, UpdatedAt: r.best.UpdatedAt(), Now: r.wall,
		}
	} else {
		r.result, r.err = coord.ReadResult{Change: r.best.Change(), Now: r.wall}, coord.ErrKeyNotFound
	}
	r.result.Lock, r.result.Priority = r.best.Lock, r.oldestPriority
	r.stage = readResponded
	fx.Respond = true
}

func (r *Read) fail(err error, fx *Effects) {
	r.err = err
	r.stage = readResponded
	fx.Respond = true
}

// askRest asks the remaining replicas after a read at level coord.One has responded, in order to find stale replicas.
func (r *Read) askRest(fx *Effects) {
	for {
		i, ok := r.asks.spare()
		if !ok {
			return
		}
		r.call(coord.CallHead, 0, phaseRead, i, fx)
	}
}

// WakeAt implements Machine.
func (r *Read) WakeAt() Instant {
	if r.stage == readResponded {
		return Never
	}
	switch {
	case r.stage == readContending:
		return r.proposer.wakeAt()
	case r.outdated:
		return r.deadline
	case r.retry.waits():
		return min(r.deadline, r.retry.pollAt)
	}
	return min(r.deadline, r.hedgeAt, r.giveUp.end(), r.linger.end())
}

// Wake implements Machine.
func (r *Read) Wake(now Instant, fx *Effects) {
	switch {
	case r.stage == readResponded:
	case r.stage == readContending:
		r.proposer.wake(now, fx)
		r.conclude(fx)
	case now >= r.deadline:
		r.expire(fx)
	case r.outdated: // A replica knows a newer ring, so the read does nothing until it is restarted with that ring.
	case r.retry.waits():
		if r.retry.polls(now) {
			r.poll(now, fx)
		}
	case now >= r.hedgeAt:
		r.hedge(now, fx)
	case now >= min(r.giveUp.end(), r.linger.end()):
		r.stopWaiting(now, fx)
	}
}

func (r *Read) expire(fx *Effects) {
	r.asks.expired, r.fetches.expired, r.repairs.expired = true, true, true
	switch r.stage {
	case readAsking:
		r.fail(r.asks.shortfall("read", &r.ReplicaPlan), fx)
	case readFetching:
		r.fail(r.fetches.shortfall("read", &r.ReplicaPlan), fx)
	case readWritingBack:
		if r.repairs.tally.verdict() == won {
			r.respond(fx) // The read has its quorum, and was waiting only to repair further replicas.
			return
		}
		r.fail(r.repairs.shortfall("write back for read", &r.ReplicaPlan), fx)
	}
}
