package engine

import (
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/mutant"
)

// read is the state machine of a read. Like write, it does no I/O.
//
//	asking -> [fetching ->] [writing back ->] [contending ->] answered [-> repairing]
//	   ^------------ outbid ------'
//
// It asks the preferred replica for the whole version, and as many others as
// the level needs for its head. If they agree, that is the answer. If they do
// not, the greatest version must be on a majority before the read returns it.
// Otherwise a later read might miss the version that this read has returned.
type read struct {
	subject
	issuer   *issuer
	errand   errand
	wall     time.Time // when it began, by the wall clock; values that have expired by then are absent
	stage    readStage
	began    instant // the latest attempt
	deadline instant
	hedgeAt  instant
	hedges   *hedgeBudget
	overdue  bool // the hedge budget was exhausted; the next hedge needs none
	// awaitRepair makes the read wait until all stale replicas that it found
	// are repaired, instead of a majority.
	awaitRepair bool
	// transfer is set if the read exports or restores a version for a backup.
	transfer *transfer
	hurried  bool // stop waiting for more heads than the level needs, when restoring a version

	asks   inquiry
	heads  [maxTargets]coord.Head // what each replica holds at least
	valued set                    // asked for the value, and not failed yet
	best   coord.Version          // the greatest version found; its value only if value is set
	value  bool                   // the value of best is known, or best is absent or a tombstone

	fetches inquiry // who was asked for the value of best
	repairs inquiry // who was sent best
	clash   conflict
	pending int          // calls in flight, except those of contest
	rereads int          // how often it began again because an edit had outbid the write-back
	outbid  coord.Ballot // of the version that it had found before that
	contest *conditional // if beginning again did not help

	result coord.ReadResult
	err    error
}

type readStage uint8

const (
	readAsking readStage = iota
	readFetching
	readWritingBack
	readContending // as a part of a conditional operation
	readAnswered
)

func (r *read) start(now instant, fx *effects) {
	level := r.level
	if mutant.Planted == mutant.ReadAtOne && level == coord.Quorum {
		level = coord.One
	}
	r.asks.open(r.targets, r.at(level))
	r.fetches.open(r.targets, groups{{voters: firstN(len(r.targets)), need: 1}})
	r.repairs.open(r.targets, r.at(coord.Quorum))
	if mutant.Planted == mutant.ReadOldSide {
		r.asks.tally.groups[1] = group{}
	}
	if mutant.Planted == mutant.WriteBackOldSide {
		r.repairs.tally.groups[1] = group{}
	}
	if r.errand == errandCopy {
		old, next := &r.sides[0], &r.sides[1]
		r.asks.open(r.targets, groups{{old.members, old.fence}, {next.members, next.quorum}})
		if mutant.Planted == mutant.CopyFromOne {
			r.asks.open(r.targets, groups{{old.members, 1}})
		}
		// The old replicas have a vote, because they may have promised a greater ballot.
		r.repairs.open(r.targets, groups{{old.members, old.fence}, {next.members, next.quorum}})
	}
	r.began, r.hedgeAt = now, now.add(r.hedge)
	r.value = true // the absent version has no value
	if r.restores() {
		// The restored version is treated like one that a replica returned.
		r.best = *r.transfer.restored
	}
	r.ask(now, fx)
}

// restart starts again with the replicas in the subject, which may be those of a
// newer ring. No answer to an earlier call may follow.
func (r *read) restart(now instant, fx *effects) {
	switch r.stage {
	case readAnswered:
		return
	case readContending:
		r.contest.restart(now, fx)
		r.conclude(fx)
		return
	}
	*r = read{subject: r.subject, issuer: r.issuer, errand: r.errand, wall: r.wall, deadline: r.deadline, hedges: r.hedges,
		awaitRepair: r.awaitRepair, transfer: r.transfer, rereads: r.rereads, outbid: r.outbid}
	r.start(now, fx)
}

func (r *read) call(kind coord.CallKind, intent coord.Intent, p phase, target int, fx *effects) {
	r.pending++
	fx.call(kind, intent, p, target)
}

// look continues after a wait for replicas, which may be back.
func (r *read) look(now instant, fx *effects) {
	r.asks.welcome(r.targets)
	r.fetches.welcome(r.targets)
	r.repairs.welcome(r.targets)
	r.hedgeAt = now.add(r.hedge)
	switch r.stage {
	case readAsking:
		r.ask(now, fx)
	case readFetching:
		r.fetch(now, fx)
	case readWritingBack:
		r.writeBack(now, fx)
	}
}

func (r *read) ask(now instant, fx *effects) {
	if r.asks.tally.verdict() == lost {
		if !r.awaits(&r.asks, now) {
			r.fail(r.asks.shortfall("read", &r.subject), fx)
		}
		return
	}
	for {
		i, ok := r.asks.next()
		if !ok && r.errand != noErrand {
			i, ok = r.asks.spare()
		}
		if !ok {
			return
		}
		if r.valued == 0 && !r.restores() {
			r.valued = r.valued.with(i)
			r.call(coord.CallRead, 0, phaseRead, i, fx)
		} else {
			r.call(coord.CallHead, 0, phaseRead, i, fx)
		}
	}
}

func (r *read) reply(p phase, i int, a answer, now instant, fx *effects) {
	if p >= phasePrepare {
		r.contest.reply(p, i, a, now, fx)
		r.conclude(fx)
		if r.contest.stage == conditionalEnded { // what it has replaced may have left hints for an older version
			r.contest.hint(fx)
		}
		return
	}
	r.pending--
	held, err := a.held, a.err
	if err == nil && held.Compare(&r.heads[i]) > 0 {
		r.heads[i] = held.Head
	}
	switch p {
	case phaseRead:
		r.readReply(i, held, err, now, fx)
	case phaseFetch:
		r.fetchReply(i, held, err, now, fx)
	case phaseRepair:
		r.repairReply(i, err, now, fx)
	}
}

func (r *read) readReply(i int, held *coord.Version, err error, now instant, fx *effects) {
	if err != nil {
		r.asks.refuse(i, err)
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
		// The answer may still contain the value, even if a hedge or a fetch
		// was faster.
		if r.valued.has(i) && held.Compare(&r.best.Head) >= 0 {
			r.meet(i, held)
			r.settle(now, fx)
		}
	case readWritingBack:
		if r.restores() { // include replicas whose answer was not awaited
			r.repairStale(fx)
		}
	case readAnswered:
		r.meet(i, held)
		r.checkBackground(fx)
	}
}

// meet records a version that replica i holds. Its value is known if the
// replica was asked for it.
func (r *read) meet(i int, held *coord.Version) {
	r.clash.note(&r.best.Head, &held.Head)
	full := r.valued.has(i) || held.Tombstone
	if mutant.Planted == mutant.FirstAnswer && r.best.Exists() {
		return
	}
	switch order := held.Compare(&r.best.Head); {
	case order > 0:
		r.best, r.value = *held, full
	case order == 0 && full && !r.value:
		r.best.Value, r.value = held.Value, true
	}
}

// holders returns the replicas that are known to hold best or a greater
// version.
func (r *read) holders() set {
	var s set
	for i := range r.targets {
		if r.heads[i].Exists() && r.heads[i].Compare(&r.best.Head) >= 0 {
			s = s.with(i)
		}
	}
	return s
}

// stale returns the replicas that answered with less than best.
func (r *read) stale() set { return r.asks.tally.yes &^ r.holders() }

// settleOnce settles a read as soon as its level is met. A read with an errand
// waits for all replicas first.
func (r *read) settleOnce(now instant, fx *effects) {
	waits := r.errand != noErrand && r.asks.outstanding() != 0 && !r.hurried
	if r.stage != readAsking || r.asks.tally.verdict() != won || waits {
		return
	}
	r.settle(now, fx)
}

// settle takes the next step of a read whose level is met.
func (r *read) settle(now instant, fx *effects) {
	if !r.best.Exists() {
		r.answer(fx)
		if r.level == coord.One {
			r.askRest(fx)
		}
		return
	}
	if r.supersedes(&r.best.Head) {
		// Only its ballot is greater, for example because it was restored, too.
		r.compete(0, now, fx)
		return
	}
	if r.restores() && r.stale() == 0 {
		// Enough replicas hold it or a greater version, whatever its value is.
		r.answer(fx)
		return
	}
	if !r.value {
		r.stage = readFetching
		r.fetch(now, fx)
		return
	}
	if r.level == coord.One {
		r.answer(fx)
		r.askRest(fx)
		return
	}
	if mutant.Planted == mutant.AnswerBeforeWriteBack || mutant.Planted == mutant.NoWriteBack {
		r.answer(fx)
		if mutant.Planted == mutant.AnswerBeforeWriteBack {
			r.checkBackground(fx)
		}
		return
	}
	if r.stale() == 0 {
		// All replicas that answered hold it, and they are a majority.
		r.answer(fx)
		return
	}
	r.stage = readWritingBack
	r.repairs.tally.yes = r.holders()
	r.writeBack(now, fx)
}

// fetch asks one holder of best for its value.
func (r *read) fetch(now instant, fx *effects) {
	candidates := r.holders() &^ r.fetches.asked &^ r.fetches.tally.no
	if candidates == 0 {
		outstanding := r.fetches.asked&^r.fetches.tally.no != 0
		if !outstanding && !(r.holders()&r.fetches.absent != 0 && r.patience.lasts(now)) {
			r.fail(r.fetches.shortfall("read", &r.subject), fx)
		}
		return
	}
	i := candidates.first()
	r.fetches.asked = r.fetches.asked.with(i)
	r.valued = r.valued.with(i)
	r.call(coord.CallRead, 0, phaseFetch, i, fx)
}

func (r *read) fetchReply(i int, held *coord.Version, err error, now instant, fx *effects) {
	if err == nil && held.Compare(&r.best.Head) < 0 {
		err = fmt.Errorf("%w: it answered with an older version than before", coord.ErrReplicaUnavailable)
	}
	if err != nil {
		r.fetches.refuse(i, err)
		if r.stage == readFetching {
			r.fetch(now, fx)
		}
		return
	}
	switch r.stage {
	case readFetching:
		r.meet(i, held)
		r.settle(now, fx)
	case readAnswered:
		r.meet(i, held)
		r.repairStale(fx)
	}
}

// outgoing implements machine.
func (r *read) outgoing(p phase) *coord.Version {
	if p >= phasePrepare {
		return r.contest.outgoing(p)
	}
	return &r.best
}

// common implements machine.
func (r *read) common() *subject { return &r.subject }

func (r *read) answered() bool { return r.stage == readAnswered }

// cancel implements machine.
func (r *read) cancel(err error, fx *effects) { r.fail(err, fx) }

func (r *read) answer(fx *effects) {
	if r.transfer != nil {
		r.transfer.done(&r.best, r.repairs.asked != 0 || r.contest != nil, r.asks.tally.yes == firstN(len(r.targets)))
	}
	if r.best.Live(r.wall) {
		r.result = coord.ReadResult{Value: r.best.Value, Clock: r.best.Clock, Change: r.best.Change(), Expires: r.best.Expires, UpdatedAt: r.best.UpdatedAt(), Now: r.wall}
	} else {
		r.err = coord.ErrKeyNotFound
	}
	r.stage = readAnswered
	fx.answer = true
}

func (r *read) fail(err error, fx *effects) {
	r.err = err
	r.stage = readAnswered
	fx.answer = true
}

// askRest asks the other replicas after a read at level one has answered, to
// compare them.
func (r *read) askRest(fx *effects) {
	for {
		i, ok := r.asks.spare()
		if !ok {
			return
		}
		r.call(coord.CallHead, 0, phaseRead, i, fx)
	}
}

func (r *read) wakeAt() instant {
	if r.stage == readAnswered {
		return never
	}
	switch {
	case r.stage == readContending:
		return r.contest.wakeAt()
	case r.outdated:
		return r.deadline
	case r.patience.waits():
		return min(r.deadline, r.patience.lookAt)
	}
	return min(r.deadline, r.hedgeAt)
}

func (r *read) wake(now instant, fx *effects) {
	switch {
	case r.stage == readAnswered:
	case r.stage == readContending:
		r.contest.wake(now, fx)
		r.conclude(fx)
	case now >= r.deadline:
		r.expire(fx)
	case r.outdated: // the newer ring may have other replicas
	case r.patience.waits():
		if r.patience.looks(now) {
			r.look(now, fx)
		}
	case now >= r.hedgeAt:
		r.hedgeAt = never
		if r.restores() {
			r.hurried = true
			r.settleOnce(now, fx)
			return
		}
		r.hedgeRead(now, fx)
	}
}

// hedgeRead asks one more replica for the value, so that the level can be met
// without the slow one.
func (r *read) hedgeRead(now instant, fx *effects) {
	asking := r.stage == readAsking && r.asks.unasked() != 0
	fetching := r.stage == readFetching && r.holders()&^r.fetches.asked&^r.fetches.tally.no != 0
	switch {
	case !asking && !fetching:
	case !r.overdue && !r.hedges.take():
		// As in write.wake, a silent replica needs no budget.
		r.overdue, r.hedgeAt = true, now.add(silentAfter)
	case asking:
		i, _ := r.asks.spare()
		r.valued = r.valued.with(i)
		r.call(coord.CallRead, 0, phaseRead, i, fx)
		fx.hedged()
	default:
		r.fetch(now, fx)
		fx.hedged()
	}
}

func (r *read) expire(fx *effects) {
	r.asks.expired, r.fetches.expired, r.repairs.expired = true, true, true
	switch r.stage {
	case readAsking:
		r.fail(r.asks.shortfall("read", &r.subject), fx)
	case readFetching:
		r.fail(r.fetches.shortfall("read", &r.subject), fx)
	case readWritingBack:
		if r.repairs.tally.verdict() == won {
			r.answer(fx) // only awaitRepair has delayed it
			return
		}
		r.fail(r.repairs.shortfall("write back for read", &r.subject), fx)
	}
}
