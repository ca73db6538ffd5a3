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
	tally   tally
	asked   Set
	absent  Set // absent are the replicas that failed without being reached, and may be asked again.
	errs    [MaxTargets]error
	expired bool // expired is set after the deadline. Replicas without a response then count as failed.
}

// open prepares q to collect the quorums that need describes. Replicas that are known to be unavailable count as failed.
func (q *quorumCall) open(targets []Target, need groups) {
	*q = quorumCall{tally: tally{groups: need}}
	for i := range targets {
		if targets[i].Down != nil {
			q.fail(i, targets[i].Down)
			q.absent = q.absent.With(i)
		}
	}
}

func (q *quorumCall) fail(i int, err error) {
	q.errs[i] = err
	q.tally.fail(i)
	if errors.Is(err, coord.ErrReplicaRejected) && errors.Is(err, coord.ErrReplicaUnavailable) {
		q.absent = q.absent.With(i)
	}
}

// recoverable reports whether enough replicas could still agree if the unreachable replicas came back.
func (q *quorumCall) recoverable() bool {
	t := q.tally
	t.no &^= q.absent
	return t.verdict() != lost
}

// readmit returns the replicas that were unreachable and are back, and marks these replicas as never asked.
func (q *quorumCall) readmit(targets []Target) Set {
	var back Set
	for i := range targets {
		if q.absent.has(i) && targets[i].Down == nil {
			back = back.With(i)
			q.errs[i] = nil
		}
	}
	q.absent &^= back
	q.asked &^= back
	q.tally.no &^= back
	return back
}

// preempted reports whether a replica has rejected a ballot. busy is set if such a replica only waits for the
// proposal of another operation. above is the timestamp that the next ballot must exceed for enough replicas to
// accept. A single replica may demand more, because its clock was wrong.
func (q *quorumCall) preempted() (preempted, busy bool, above int64) {
	var wanted [MaxTargets]int64
	for i := range q.errs {
		if rejection, ok := errors.AsType[*coord.PreemptedError](q.errs[i]); ok {
			preempted, busy, wanted[i] = true, busy || rejection.Busy, rejection.Above
		}
	}
	for _, g := range q.tally.groups {
		var of []int64
		for i, timestamp := range wanted {
			if g.voters.has(i) && timestamp != 0 {
				of = append(of, timestamp)
			}
		}
		slices.Sort(of)
		if missing := g.need - (q.tally.yes & g.voters).size(); missing > 0 && len(of) > 0 {
			above = max(above, of[min(missing, len(of))-1])
		}
	}
	return preempted, busy, above
}

// unasked returns the replicas that count towards a quorum, but were not asked and have neither agreed nor failed.
func (q *quorumCall) unasked() Set { return q.tally.voters() &^ q.asked &^ q.tally.yes &^ q.tally.no }

// outstanding returns the replicas that were asked and have neither agreed nor failed.
func (q *quorumCall) outstanding() Set { return q.asked &^ q.tally.yes &^ q.tally.no }

// next chooses the next replica that must be asked, and marks the replica as asked. The replica belongs to a replica
// set (current or future) that would lack its quorum even if all asked replicas agreed.
func (q *quorumCall) next() (int, bool) {
	var short Set
	for _, g := range q.tally.groups {
		if (g.voters & (q.asked | q.tally.yes) &^ q.tally.no).size() < g.need {
			short |= g.voters
		}
	}
	return q.ask(short)
}

// spare chooses any unasked replica, and marks the replica as asked.
func (q *quorumCall) spare() (int, bool) { return q.ask(q.tally.voters()) }

// reserves returns the unasked replicas of each replica set (current or future) that still lacks its quorum.
func (q *quorumCall) reserves() (of Set) {
	for _, g := range q.tally.groups {
		if (g.voters & q.tally.yes).size() < g.need {
			of |= g.voters
		}
	}
	return of & q.unasked()
}

// hedge chooses an unasked replica of a replica set that still lacks its quorum, and marks the replica as asked.
func (q *quorumCall) hedge() (int, bool) { return q.ask(q.reserves()) }

// contested reports whether a replica has rejected a ballot. Unlike preempted, contested does not allocate.
func (q *quorumCall) contested() bool {
	for left := q.tally.no &^ q.absent; left != 0; left = left.without(left.first()) {
		if _, ok := errors.AsType[*coord.PreemptedError](q.errs[left.first()]); ok {
			return true
		}
	}
	return false
}

func (q *quorumCall) ask(of Set) (int, bool) {
	left := q.unasked() & of
	if left == 0 {
		return 0, false
	}
	i := left.first()
	q.asked = q.asked.With(i)
	return i, true
}

var errNoResponse = errors.New("no response in time")

// shortfall returns the error for too few agreeing replicas. The error describes a replica set that lacks its quorum.
func (q *quorumCall) shortfall(what string, s *ReplicaPlan) *coord.QuorumError {
	at := -1
	for i := range q.tally.groups { // The error preferably describes a replica set that can no longer succeed.
		g := &q.tally.groups[i]
		switch short := (q.tally.yes & g.voters).size() < g.need; {
		case short && (g.voters&^q.tally.no).size() < g.need:
			at = i
		case short && at < 0:
			at = i
		}
	}
	at = max(at, 0)
	g := &q.tally.groups[at]
	e := &coord.QuorumError{Phase: what, Level: s.level, Need: g.need, Have: (q.tally.yes & g.voters).size()}
	if reachable := (g.voters &^ q.tally.no).size(); q.asked&g.voters == 0 && reachable < g.need {
		e.Have, e.Unasked = reachable, true
	}
	if s.joint() {
		e.ReplicaSet = [...]string{"before", "after"}[at]
	}
	if members := g.voters.size(); members < g.need {
		e.Add("ring", fmt.Errorf("only %d of %d replicas exist", members, s.rf))
	}
	for i := range s.Targets {
		switch {
		case !g.voters.has(i):
		case q.errs[i] != nil:
			e.Add(s.Targets[i].Node, q.errs[i])
		case q.expired && !q.tally.yes.has(i) && q.asked.has(i):
			e.Add(s.Targets[i].Node, errNoResponse)
		}
	}
	return e
}
