package protocol

import (
	"cmp"
	"errors"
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
	hedges   *hedgeBudget
	deadline Instant
	wall     time.Time // wall is the time against which the read checks expiry, usually when the read began.
	passed   time.Time // passed is a time that all clocks had passed when the read began.

	// ReadOptions describes these fields.
	mode        ReadMode
	awaitRepair bool
	transfer    *Transfer
	headOnly    bool

	readPass
	yield     yield
	rereads   int          // rereads counts the restarts after a Paxos promise had blocked the write-back.
	preempted coord.Ballot // preempted is the last version whose write-back a Paxos promise has blocked.
	proposer  *proposer    // proposer is nil unless the read continues with rounds of Paxos.

	result coord.ReadResult
	err    error
}

// readPass is the state of one pass through the stages of a read. A read that begins again, for a newer ring or after
// a rejected write-back, replaces it whole.
type readPass struct {
	stage    readStage
	began    Instant
	resumeAt Instant
	inFlight int // inFlight counts the calls to replicas that have not returned, except those of Paxos rounds.

	readTimers
	stragglers     Set  // stragglers are the replicas that the read has stopped waiting for after having a quorum.
	quorumSuffices bool // quorumSuffices is set once an import stops waiting for the versions of further replicas.

	asks          quorumCall // asks tracks the replicas that were asked which version they hold.
	fetches       quorumCall // fetches tracks the replicas that were asked for the highest version's value.
	repairs       quorumCall // repairs tracks the replicas that the highest version was written back to.
	askedForValue Set        // askedForValue are the replicas whose response includes the value.
	votedLower    Set        // votedLower are the replicas whose vote in repairs is for a version below best.
	withPromise   Set        // withPromise are the replicas that have reported a multi-key promise for the key.
	triedReserves Set        // triedReserves are the full replicas on which the write-back was repeated.

	// These fields sum up what the replicas have returned.
	heads          [MaxTargets]coord.Head // heads[i] is the highest version that replica i has returned.
	best           coord.Version          // best is the highest version found.
	hasValue       bool                   // hasValue is set if best includes its value, or has none to fetch.
	promised       bool                   // promised is set if best may belong to an undecided multi-key round.
	sawHigherLate  bool                   // sawHigherLate is set if a version above best came too late to be returned.
	undecided      int64                  // undecided is the highest timestamp promised to an unfinished change.
	oldestPriority coord.Priority         // oldestPriority is the oldest waiting request's claim on the key.
	conflict       conflict
}

// readTimers are the timers of one stage of a read.
type readTimers struct {
	hedging hedgeTimer
	giveUp  countdown // giveUp limits the wait for silent replicas while the stage lacks its quorum.
	linger  countdown // linger limits the wait for the remaining replicas once the stage has its quorum.
}

type readStage uint8

const (
	readAsking readStage = iota
	readFetching
	readWritingBack
	readYielding   // The read pauses until resumeAt, and then begins again.
	readContending // The read's proposer runs rounds of Paxos.
	readResponded
)

// smallRepairBytes is the size up to which any read fetches a value that only a repair or a round of Paxos needs.
const smallRepairBytes = 64 << 10

// ErrLargeRepair fails a read with HeadOnly or MaxValue that cannot end without a value above its limit. The caller has
// not counted on that memory, and may run many such reads at once.
var ErrLargeRepair = errors.New("the read needs a large value to repair a replica")

// ReadOptions says what a read does besides returning a value. The zero value is a client's read.
type ReadOptions struct {
	Mode ReadMode
	// AwaitRepair delays the response until all stale replicas that were found are repaired, instead of a majority.
	AwaitRepair bool
	Transfer    *Transfer // Transfer, unless nil, receives the whole version found, and may supply a version to import.
	// HeadOnly makes the read fetch only the version's metadata, unless a replica needs a repair (see ErrLargeRepair).
	HeadOnly bool
	// A nonzero MaxValue turns the read into one with HeadOnly if the value has more bytes (see Transfer.Omitted).
	MaxValue int
	// Priority asks requests that began later to leave the key alone. The asked replicas remember it for PriorityFor.
	Priority    coord.Priority
	PriorityFor time.Duration
	// A read that must store an expiry first yields to the claims of requests that began before Since, unless it is
	// Urgent. If Since is 0, it is that of Priority, or when the read first meets a claim.
	Since  coord.Since
	Urgent bool
	// At is the time against which the read checks expiry. If At is zero, the read uses the time at which it began.
	At time.Time
}

// Prepare sets up a zero Read whose ReplicaPlan is filled in. Values that are expired at the time wall count as absent.
func (r *Read) Prepare(env Environment, deadline Instant, wall time.Time, options ReadOptions) {
	env.hedges.earn()
	r.hlc = env.hlc
	r.hedges = env.hedges
	r.deadline = deadline
	r.wall = wall
	r.passed = env.hlc.passed(wall)

	r.mode = options.Mode
	r.awaitRepair = options.AwaitRepair
	r.transfer = options.Transfer
	r.headOnly = options.HeadOnly
	r.maxValue = options.MaxValue
	if options.HeadOnly {
		r.maxValue = smallRepairBytes
	}
	r.priority = options.Priority
	r.priorityFor = options.PriorityFor
	r.yield = yield{since: cmp.Or(options.Since, options.Priority.Since), refused: options.Urgent}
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
	r.asks.open(r.Targets, r.quorums(r.level))
	r.fetches.open(r.Targets, r.anyReplica())
	r.repairs.open(r.Targets, r.quorums(coord.Quorum))
	if r.mode == ModeCopy {
		// To find every committed version, a copy needs only enough current replicas to intersect every quorum.
		// Those vote on the write-back too, as one may have promised a higher ballot.
		current := &r.sets[0]
		future := &r.sets[1]
		need := quorums{{current.members, current.fence}, {future.members, future.quorum}}
		r.asks.open(r.Targets, need)
		r.repairs.open(r.Targets, need)
	}

	r.began = now
	r.hedging.at = now.Add(r.hedgeAfter)
	r.hasValue = true // No version has been found yet, so there is no value to fetch.
	if r.restores() {
		// The version from the backup is treated like a version that a replica returned, so the write-back imports it.
		r.adopt(r.transfer.Restored, true, false)
	}
	r.ask(now, fx)
}

// Restart starts again with the replicas in r.ReplicaPlan, which may come from a newer ring.
// The caller must not pass in responses to earlier calls afterwards.
func (r *Read) Restart(now Instant, fx *Effects) {
	switch r.stage {
	case readResponded:
	case readContending:
		r.proposer.restart(now, fx)
		r.concludePaxos(fx)
	default:
		r.readPass = readPass{}
		r.Start(now, fx)
	}
}

func (r *Read) call(kind coord.CallKind, intent coord.Intent, phase Phase, target int, fx *Effects) {
	r.inFlight++
	fx.call(kind, intent, phase, target)
}

// poll continues after a wait for unreachable replicas, which may be back.
func (r *Read) poll(now Instant, fx *Effects) {
	r.asks.readmit(r.Targets)
	r.fetches.readmit(r.Targets)
	r.repairs.readmit(r.Targets)
	r.hedging.at = now.Add(r.hedgeAfter)
	switch r.stage {
	case readAsking:
		r.ask(now, fx)
	case readFetching:
		r.fetch(now, fx)
	case readWritingBack:
		r.writeBack(now, fx)
	}
}

// ask asks as many replicas for their versions as the read still needs. If too few are left, the read waits or fails.
func (r *Read) ask(now Instant, fx *Effects) {
	if r.asks.tally.verdict() == lost {
		r.waitOrFail(&r.asks, "read", now, fx)
		return
	}

	for {
		i, ok := r.asks.askNeeded()
		if !ok && r.mode != ModeRead {
			// A copy, repair or restore brings every replica up to date, and so asks beyond the quorum.
			i, ok = r.asks.askAny()
		}
		if !ok {
			return
		}

		// Replicas mostly agree, so one copy of the value is enough. A restore brings its own value.
		needsValue := r.askedForValue == 0 && !r.restores() && !r.headOnly
		if needsValue {
			r.askValue(i, fx)
		} else {
			r.call(coord.CallHead, 0, phaseRead, i, fx)
		}
	}
}

// askValue asks replica i for its version, including the value.
func (r *Read) askValue(i int, fx *Effects) {
	r.asks.markAsked(i)
	r.askedForValue = r.askedForValue.With(i)
	r.call(coord.CallRead, 0, phaseRead, i, fx)
}

// waitOrFail handles a phase q that has too few replicas left. The read fails, unless it can wait for their return.
func (r *Read) waitOrFail(q *quorumCall, what string, now Instant, fx *Effects) {
	waiting := r.awaitReplicas(q, now)
	if !waiting {
		r.fail(q.quorumError(what, &r.ReplicaPlan), fx)
	}
}

// Reply implements Machine.
func (r *Read) Reply(phase Phase, i int, resp Response, now Instant, fx *Effects) {
	if resp.Omitted && r.maxValue > 0 && phase != phaseRead {
		// After the response, the stale replica is left to the background repair.
		if r.stage != readResponded {
			r.fail(ErrLargeRepair, fx)
		}
		return
	}

	if phase.isPaxos() {
		r.proposer.reply(phase, i, resp, now, fx)
		r.concludePaxos(fx)
		// Replicas that missed the result of the read's Paxos rounds get hints, even if they fail after the response.
		if r.proposer.stage == proposerEnded {
			r.proposer.hint(fx)
		}
		return
	}

	// Every response shows what the replica holds. Responses can overtake each other, so only the highest counts.
	r.inFlight--
	if resp.Err == nil && resp.Held.Compare(&r.heads[i]) > 0 {
		r.heads[i] = resp.Held.Head
	}
	if resp.Err == nil && resp.Promise != coord.NoPromise {
		r.withPromise = r.withPromise.With(i)
	}

	switch phase {
	case phaseRead:
		if resp.Err != nil {
			r.askFailed(i, resp.Err, now, fx)
		} else {
			r.askReply(i, &resp, now, fx)
		}
	case phaseFetch:
		r.fetchReply(i, &resp, now, fx)
	case PhaseRepair:
		r.repairReply(i, resp.Err, now, fx)
	}
}

// askFailed processes the failure of replica i to report its version.
func (r *Read) askFailed(i int, err error, now Instant, fx *Effects) {
	r.asks.fail(i, err)
	r.askedForValue = r.askedForValue.without(i) // The next replica is asked for the value instead.
	if r.stage == readAsking {
		r.ask(now, fx)
		r.settleIfReady(now, fx) // The read may have its quorum, and have waited only for this replica.
	}
	r.repairInBackground(fx)
}

// askReply processes the version that replica i reports. The read may have moved on without that replica.
func (r *Read) askReply(i int, resp *Response, now Instant, fx *Effects) {
	held := resp.Held
	r.asks.tally.ack(i)
	r.undecided = max(r.undecided, resp.Undecided)
	r.oldestPriority = r.oldestPriority.Older(resp.Priority)
	if resp.Omitted && r.maxValue > 0 {
		r.askedForValue = r.askedForValue.without(i) // Otherwise the version would pass for one with an empty value.
		r.headOnly = true
	}

	switch r.stage {
	case readAsking:
		r.observe(i, resp)
		r.settleIfReady(now, fx)

	case readFetching:
		// A late reply with the value of the highest version found, or of a higher one, ends the wait for that value.
		if r.askedForValue.has(i) && held.Compare(&r.best.Head) >= 0 {
			r.observe(i, resp)
			r.settle(now, fx)
			return
		}
		r.observeLate(held)
		// The replica that the read is fetching from may be silent, and this response may offer a way around it.
		r.hedging.at = min(r.hedging.at, nextHedge(now, r.hedgeAfter))

	case readWritingBack:
		// The acknowledgements so far are for r.best, so the read must not switch to a higher version now.
		r.observeLate(held)
		// A copy, repair or restore also repairs the replicas that its quorum does not need.
		if r.mode != ModeRead {
			r.repairStale(fx)
		}

	case readResponded:
		r.observe(i, resp)
		r.repairInBackground(fx)
	}
}

// observe records a version that replica i holds. The version includes the value if the replica was asked for it.
func (r *Read) observe(i int, resp *Response) {
	held := resp.Held
	r.conflict.note(&r.best.Head, &held.Head)

	hasValue := r.askedForValue.has(i) || held.Tombstone || held.Stripped
	promised := resp.Promise != coord.NoPromise
	order := held.Compare(&r.best.Head)
	switch {
	case order > 0:
		r.adopt(held, hasValue, promised)
	case order == 0:
		r.promised = r.promised || promised
		// A stripped copy shows that the value has expired, and so takes precedence over a copy that has the bytes.
		if held.Stripped || (hasValue && !r.hasValue) {
			r.best.TakeValue(held)
			r.hasValue = true
		}
	}
}

// adopt makes v the highest version found. It is the only way to replace r.best, because nothing that the read knows
// about one version holds for another.
func (r *Read) adopt(v *coord.Version, hasValue, promised bool) {
	r.best = *v
	r.hasValue = hasValue
	r.promised = promised
	// The votes so far were for another version, and must not count towards committing this one.
	r.votedLower = r.repairs.asked | r.repairs.tally.yes
}

// observeLate records a version that comes too late to be returned. If it is higher, the read is not
// Transfer.Complete, so that a watch keeps looking for that version.
func (r *Read) observeLate(held *coord.Version) {
	if held.Compare(&r.best.Head) > 0 {
		r.sawHigherLate = true
	}
}

// holders returns the replicas that are known to hold exactly r.best, the highest version found. Only these may count
// towards the quorum of r.best. A replica with an even higher version says nothing about r.best: it may have promised a
// conditional write that never saw r.best, and its own version may never take effect.
func (r *Read) holders() Set {
	var s Set
	for i := range r.Targets {
		if r.heads[i].Exists() && r.heads[i].Compare(&r.best.Head) == 0 {
			s = s.With(i)
		}
	}
	return s
}

// sources returns the replicas that are known to hold r.best, or a higher version that came too late. Any of them can
// end the wait for a value.
func (r *Read) sources() Set {
	var s Set
	for i := range r.Targets {
		if r.heads[i].Exists() && r.heads[i].Compare(&r.best.Head) >= 0 {
			s = s.With(i)
		}
	}
	return s
}

// stale returns the replicas that responded with less than the highest version found.
func (r *Read) stale() Set { return r.asks.tally.yes &^ r.sources() }

// unanimous reports whether all replicas that have responded hold exactly the highest version found.
func (r *Read) unanimous() bool { return r.asks.tally.yes&^r.holders() == 0 }

// settleIfReady calls settle as soon as enough replicas have responded for the consistency level. A read that copies,
// repairs or restores (see ReadMode) first waits for the other replicas.
func (r *Read) settleIfReady(now Instant, fx *Effects) {
	if r.stage != readAsking || r.asks.tally.verdict() != won {
		return
	}
	if r.mode != ModeRead && !r.quorumSuffices {
		waiting := r.awaitStragglers(r.asks.outstanding(), now)
		if waiting {
			return
		}
	}
	r.settle(now, fx)
}

// settle responds, fetches the value, writes back or starts Paxos, once enough replicas have reported their versions.
func (r *Read) settle(now Instant, fx *Effects) {
	// An expiry that is in doubt takes a proposal, which needs the value even if the caller does not.
	// An import from a backup brings its own value.
	headSuffices := r.restores() || (r.headOnly && !r.mayBeExtended())

	switch {
	case !r.best.Exists():
		// There is nothing to fetch or write back. A single replica may just have missed the key, and need a repair.
		r.respond(fx)
		if r.level == coord.One {
			r.askRest(fx)
		}

	case r.level != coord.One && r.mayBePartOfRound():
		// A write-back could commit one key of a transaction without the others. The round is usually over a moment
		// later. Otherwise its promises hold up the read's Paxos rounds until a recovery has decided.
		r.contend(0, now, fx)

	case r.supersedes(&r.best.Head):
		// The replicas hold an older change than the imported one, but under a higher ballot. A write-back would lose.
		r.beginPaxos(0, now, fx)

	case headSuffices && r.unanimous():
		// Neither the caller nor a stale replica needs the value.
		r.respond(fx)

	case !r.hasValue:
		r.enter(readFetching, now)
		r.fetch(now, fx)

	case r.level == coord.One:
		// This level may return an uncommitted version, so repairs can follow the response.
		r.respond(fx)
		r.askRest(fx)

	case r.mayBeExtended() && r.mustYield(now):
		r.beginYield(now)

	case r.mayBeExtended():
		// If the read reported the expiry now, an update could bring the value back afterwards.
		r.beginPaxos(0, now, fx)

	case r.unanimous():
		// No write-back is needed: the replicas that responded are a majority, and all hold the highest version.
		r.respond(fx)

	default:
		// The version may be on a minority. If the read returned it now, a later read could return an older one.
		r.enter(readWritingBack, now)
		r.repairs.tally.yes = r.holders()
		r.writeBack(now, fx)
	}
}

// mayBePartOfRound reports whether the highest version found may belong to a multi-key round that is not decided.
// Nobody may copy such a version.
func (r *Read) mayBePartOfRound() bool { return r.promised && !r.committed() }

// enter moves the read's state machine to a stage, and resets the timers for hedges and waits.
func (r *Read) enter(stage readStage, now Instant) {
	r.stage = stage
	r.readTimers = readTimers{hedging: hedgeTimer{at: nextHedge(now, r.hedgeAfter), exempt: true}}
}

// fetch asks one of the sources for its value.
func (r *Read) fetch(now Instant, fx *Effects) {
	if unasked := r.unaskedSources(); unasked != 0 {
		r.fetchFrom(unasked.first(), fx)
		return
	}
	if r.fetches.outstanding() != 0 {
		return // An earlier fetch may still bring the value.
	}

	// Every source has failed. One that was only unreachable may be restarting.
	if r.sources()&r.fetches.unreachable != 0 {
		waiting := r.retry.schedulePoll(now)
		if waiting {
			return
		}
	}
	r.fail(r.fetches.quorumError("read", &r.ReplicaPlan), fx)
}

// unaskedSources returns the sources that may still be asked for the value.
func (r *Read) unaskedSources() Set { return r.sources() &^ r.fetches.asked &^ r.fetches.tally.no }

func (r *Read) fetchFrom(i int, fx *Effects) {
	r.fetches.markAsked(i)
	r.askedForValue = r.askedForValue.With(i)
	r.call(coord.CallRead, 0, phaseFetch, i, fx)
}

// fetchReply processes replica i's response to a fetch. The replica may have received a higher version meanwhile.
func (r *Read) fetchReply(i int, resp *Response, now Instant, fx *Effects) {
	held := resp.Held
	err := resp.Err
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
		r.observe(i, resp)
		r.settle(now, fx)
	case readResponded:
		// Only the repair in the background still needs the value.
		r.observe(i, resp)
		r.repairStale(fx)
	}
}

func (r *Read) outgoing(phase Phase) *coord.Version {
	if phase.isPaxos() {
		return r.proposer.outgoing(phase)
	}
	return &r.best
}

// Responded implements Machine.
func (r *Read) Responded() bool { return r.stage == readResponded }

// Cancel implements Machine.
func (r *Read) Cancel(err error, fx *Effects) { r.fail(err, fx) }

// respond returns the highest version found to the caller.
func (r *Read) respond(fx *Effects) {
	if r.transfer != nil {
		r.fillTransfer()
	}

	// A transaction needs the last change, the lock and the claim even of a key that has no value.
	r.result = coord.ReadResult{Change: r.best.Change(), Lock: r.best.Lock, Priority: r.oldestPriority, Now: r.wall}
	r.result.Base = r.best.LastUnconditional()
	if r.best.Live(r.wall) {
		r.result.Value = r.best.Value
		r.result.Type = r.best.Type
		r.result.Clock = r.best.Clock
		r.result.Expires = r.best.Expires
		r.result.UpdatedAt = r.best.UpdatedAt()
	} else {
		r.err = coord.ErrKeyNotFound
		r.result.JustExpired = r.best.Expires > r.passed.UnixNano()
		r.result.EndedAhead = r.best.EndedAhead(r.wall)
	}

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
		i, ok := r.asks.askAny()
		if !ok {
			return
		}
		r.call(coord.CallHead, 0, phaseRead, i, fx)
	}
}

// WakeAt implements Machine.
func (r *Read) WakeAt() Instant {
	switch {
	case r.stage == readResponded:
		return Never
	case r.stage == readContending:
		return r.proposer.wakeAt()
	case r.stage == readYielding:
		return r.resumeAt
	case r.outdated:
		return r.deadline
	case r.retry.waits():
		return min(r.deadline, r.retry.pollAt)
	}
	return min(r.deadline, r.hedging.at, r.giveUp.end(), r.linger.end())
}

// Wake implements Machine.
func (r *Read) Wake(now Instant, fx *Effects) {
	switch {
	case r.stage == readResponded:
	case r.stage == readContending:
		r.proposer.wake(now, fx)
		r.concludePaxos(fx)
	case r.stage == readYielding:
		if now >= r.resumeAt {
			r.Restart(now, fx)
		}
	case now >= r.deadline:
		r.expire(fx)
	case r.outdated: // A replica knows a newer ring, so the read does nothing until it is restarted with that ring.
	case r.retry.waits():
		if now >= r.retry.pollAt {
			r.retry.endPause()
			r.poll(now, fx)
		}
	case now >= r.hedging.at:
		r.hedge(now, fx)
	case now >= min(r.giveUp.end(), r.linger.end()):
		r.stopWaiting(now, fx)
	}
}

// expire ends the read at its deadline.
func (r *Read) expire(fx *Effects) {
	r.asks.expired = true
	r.fetches.expired = true
	r.repairs.expired = true

	switch r.stage {
	case readAsking:
		r.fail(r.asks.quorumError("read", &r.ReplicaPlan), fx)
	case readFetching:
		r.fail(r.fetches.quorumError("read", &r.ReplicaPlan), fx)
	case readWritingBack:
		if r.repairs.tally.verdict() == won {
			r.respond(fx) // The read has its quorum, and was waiting only to repair further replicas.
			return
		}
		r.fail(r.repairs.quorumError("write back for read", &r.ReplicaPlan), fx)
	}
}
