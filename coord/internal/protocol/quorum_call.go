package protocol

import (
	"errors"
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// quorumCall asks replicas in order of preference until enough have responded: first as many replicas as are
// needed, then one more for each failure, and one more each time that a response is late.
type quorumCall struct {
	tally       tally
	asked       Set
	unreachable Set // unreachable are the replicas that failed without being reached, and may be asked again.
	stalled     Set // stalled are the replicas that were Target.Stalled when the phase began.
	errs        [MaxTargets]error
	expired     bool // expired is set after the deadline. Replicas without a response then count as failed.
}

// open prepares q to collect the quorums that need describes. Replicas that are known to be down count as failed.
func (q *quorumCall) open(targets []Target, need quorums) {
	*q = quorumCall{tally: tally{quorums: need}}
	for i := range targets {
		if targets[i].Down != nil {
			q.fail(i, targets[i].Down)
			q.unreachable = q.unreachable.With(i)
		}
		if targets[i].Stalled {
			q.stalled = q.stalled.With(i)
		}
	}
}

func (q *quorumCall) markAsked(i int) { q.asked = q.asked.With(i) }

// fail records that replica i has failed or refused.
func (q *quorumCall) fail(i int, err error) {
	q.errs[i] = err
	q.tally.fail(i)
	// Together, the two errors say that the call has had no effect, and that the replica may respond later.
	if errors.Is(err, coord.ErrReplicaRejected) && errors.Is(err, coord.ErrReplicaUnavailable) {
		q.unreachable = q.unreachable.With(i)
	}
}

// onlyRejections reports whether every response so far was a rejection, so that none of those calls has had an effect.
func (q *quorumCall) onlyRejections() bool {
	for i := range (q.asked & q.tally.no).all() {
		if !errors.Is(q.errs[i], coord.ErrReplicaRejected) {
			return false
		}
	}
	return q.tally.yes == 0
}

// recoverable reports whether enough replicas could still agree if the unreachable replicas came back.
func (q *quorumCall) recoverable() bool {
	t := q.tally
	t.no &^= q.unreachable
	return t.verdict() != lost
}

// splitVote reports whether a rival's round holds a replica, and only a stalled one could still complete the quorum.
// Other rejections do not count: they may last, and then the stalled replica is the only way around them.
func (q *quorumCall) splitVote(targets []Target) bool {
	if !slices.ContainsFunc(q.errs[:], isHeldByRival) {
		return false
	}
	t := q.tally
	for i := range targets {
		if targets[i].Stalled && !t.yes.has(i) {
			t.fail(i)
		}
	}
	return t.verdict() == lost
}

// readmit returns the replicas that were unreachable and are back, and marks these replicas as never asked.
func (q *quorumCall) readmit(targets []Target) Set {
	var back Set
	for i := range targets {
		if q.unreachable.has(i) && targets[i].Down == nil {
			back = back.With(i)
			q.errs[i] = nil
		}
	}
	q.unreachable &^= back
	q.asked &^= back
	q.tally.no &^= back
	return back
}

// preempted reports whether a replica has rejected a ballot. busy is set if such a replica only waits for the
// proposal of another operation. above is the timestamp that the next ballot must exceed for enough replicas to accept.
func (q *quorumCall) preempted() (preempted, busy bool, above int64) {
	var demanded [MaxTargets]int64
	for i := range q.errs {
		if rejection, ok := errors.AsType[*coord.PreemptedError](q.errs[i]); ok {
			preempted = true
			busy = busy || rejection.Busy
			demanded[i] = rejection.Above
		}
	}

	// Only the lowest demands are met, as many as each replica set lacks votes. The highest demand may be far in the
	// future, because a single replica's clock was wrong.
	for _, quorum := range q.tally.quorums {
		var demands []int64
		for i, timestamp := range demanded {
			if quorum.voters.has(i) && timestamp != 0 {
				demands = append(demands, timestamp)
			}
		}
		slices.Sort(demands)

		missing := quorum.need - (q.tally.yes & quorum.voters).size()
		if toMeet := min(missing, len(demands)); toMeet > 0 {
			above = max(above, demands[toMeet-1])
		}
	}
	return preempted, busy, above
}

// unasked returns the replicas that count towards a quorum, but were not asked and have neither agreed nor failed.
func (q *quorumCall) unasked() Set { return q.tally.voters() &^ q.asked &^ q.tally.yes &^ q.tally.no }

// outstanding returns the replicas that were asked and have neither agreed nor failed.
func (q *quorumCall) outstanding() Set { return q.asked &^ q.tally.yes &^ q.tally.no }

// askNeeded chooses the next replica that must be asked, and marks the replica as asked. The replica belongs to a
// replica set (current or future) that would lack its quorum even if all asked replicas agreed.
func (q *quorumCall) askNeeded() (int, bool) {
	expected := (q.asked | q.tally.yes) &^ q.tally.no
	var candidates Set
	for _, quorum := range q.tally.quorums {
		if !quorum.metBy(expected) {
			candidates |= quorum.voters
		}
	}
	return q.askOneOf(candidates)
}

// askAny chooses any unasked replica, and marks the replica as asked.
func (q *quorumCall) askAny() (int, bool) { return q.askOneOf(q.tally.voters()) }

// hedgeTargets returns the unasked replicas of each replica set (current or future) that still lacks its quorum.
func (q *quorumCall) hedgeTargets() Set {
	var candidates Set
	for _, quorum := range q.tally.quorums {
		if !quorum.metBy(q.tally.yes) {
			candidates |= quorum.voters
		}
	}
	return candidates & q.unasked()
}

// askHedge chooses an unasked replica of a replica set that still lacks its quorum, and marks the replica as asked.
func (q *quorumCall) askHedge() (int, bool) { return q.askOneOf(q.hedgeTargets()) }

// contested reports whether a replica has rejected a ballot. Unlike preempted, contested does not allocate.
func (q *quorumCall) contested() bool {
	for i := range (q.tally.no &^ q.unreachable).all() {
		if isPreempted(q.errs[i]) {
			return true
		}
	}
	return false
}

// isPreempted reports whether err is a replica's rejection because of a Paxos promise.
func isPreempted(err error) bool {
	_, ok := errors.AsType[*coord.PreemptedError](err)
	return ok
}

// isHeldByRival reports whether err is the rejection of a replica that expects another round to end soon.
func isHeldByRival(err error) bool {
	rejection, ok := errors.AsType[*coord.PreemptedError](err)
	return ok && rejection.Busy && !rejection.Overdue
}

// askOneOf chooses the most preferred unasked candidate, and marks it as asked. It reports false if there is none.
func (q *quorumCall) askOneOf(candidates Set) (int, bool) {
	left := q.unasked() & candidates
	if left == 0 {
		return 0, false
	}
	if prompt := left &^ q.stalled; prompt != 0 {
		left = prompt // The order of preference is as old as the operation, and a disk may have stalled since.
	}
	i := left.first()
	q.markAsked(i)
	return i, true
}

var (
	errNoResponse = errors.New("no response in time")
	// errNotStored is the failure of a replica that acknowledges a version without holding it, or a higher one.
	errNotStored = fmt.Errorf("%w: it returned an older version than it was given", coord.ErrReplicaUnavailable)
)

// quorumError returns the error for too few agreeing replicas. It describes one replica set that lacks its quorum.
func (q *quorumCall) quorumError(what string, plan *ReplicaPlan) *coord.QuorumError {
	failed := q.failedQuorum()
	quorum := &q.tally.quorums[failed]
	have := (q.tally.yes & quorum.voters).size()
	e := &coord.QuorumError{Phase: what, Level: plan.level, Need: quorum.need, Have: have}
	if plan.joint() {
		e.ReplicaSet = [...]string{"before", "after"}[failed]
	}

	// If the phase gave up before asking anybody, a count of 0 responses would make the healthy replicas look down.
	reachable := (quorum.voters &^ q.tally.no).size()
	if q.asked&quorum.voters == 0 && reachable < quorum.need {
		e.Have = reachable
		e.Unasked = true
	}

	// The causes are a ring with too few nodes, failures, and silence. Silence is a cause only after the deadline.
	if members := quorum.voters.size(); members < quorum.need {
		e.Add("ring", fmt.Errorf("only %d of %d replicas exist", members, plan.rf))
	}
	for i := range plan.Targets {
		if !quorum.voters.has(i) {
			continue
		}
		silent := q.asked.has(i) && !q.tally.yes.has(i)
		if q.errs[i] != nil {
			e.Add(plan.Targets[i].Node, q.errs[i])
		} else if silent && q.expired {
			e.Add(plan.Targets[i].Node, errNoResponse)
		}
	}
	return e
}

// failedQuorum returns the index of a replica set that lacks its quorum, or 0 if there is none. It prefers a set that
// can no longer succeed to one that still waits for responses.
func (q *quorumCall) failedQuorum() int {
	failed := -1
	for i, quorum := range q.tally.quorums {
		if quorum.metBy(q.tally.yes) {
			continue
		}
		canSucceed := quorum.metBy(quorum.voters &^ q.tally.no)
		if !canSucceed || failed < 0 {
			failed = i
		}
	}
	return max(failed, 0)
}
