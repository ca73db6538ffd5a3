package engine

import (
	"errors"
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// inquiry asks replicas in order of preference until enough have answered. It
// first asks as many as are needed, then one more for each that fails, and one
// more when an answer is late.
type inquiry struct {
	tally   tally
	asked   set
	absent  set // failed without having been reached, so they may be asked again
	errs    [maxTargets]error
	expired bool // the deadline has passed; replicas without an answer count as failed
}

// open starts an inquiry among the targets. Replicas that are known to be
// unavailable count as failed.
func (q *inquiry) open(targets []target, need groups) {
	*q = inquiry{tally: tally{groups: need}}
	for i := range targets {
		if targets[i].down != nil {
			q.refuse(i, targets[i].down)
			q.absent = q.absent.with(i)
		}
	}
}

func (q *inquiry) refuse(i int, err error) {
	q.errs[i] = err
	q.tally.fail(i)
	if errors.Is(err, coord.ErrReplicaRejected) && errors.Is(err, coord.ErrReplicaUnavailable) {
		q.absent = q.absent.with(i)
	}
}

// hopeful reports whether the inquiry could succeed if absent replicas returned.
func (q *inquiry) hopeful() bool {
	t := q.tally
	t.no &^= q.absent
	return t.verdict() != lost
}

// welcome returns the absent replicas that can be reached again. From then on
// they count as replicas that were never asked.
func (q *inquiry) welcome(targets []target) set {
	var back set
	for i := range targets {
		if q.absent.has(i) && targets[i].down == nil {
			back = back.with(i)
			q.errs[i] = nil
		}
	}
	q.absent &^= back
	q.asked &^= back
	q.tally.no &^= back
	return back
}

// outbid reports whether a replica has refused a ballot, and whether one only waits for the
// proposal of another operation. Enough replicas accept the next ballot if it is above a
// timestamp. A single replica may want more, because its clock was wrong.
func (q *inquiry) outbid() (outbid, busy bool, above int64) {
	var wanted [maxTargets]int64
	for i := range q.errs {
		if refusal := (*coord.PreemptedError)(nil); q.errs[i] != nil && errors.As(q.errs[i], &refusal) {
			outbid, busy, wanted[i] = true, busy || refusal.Busy, refusal.Above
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
	return outbid, busy, above
}

// unasked returns the voters that were not asked and have neither agreed nor
// failed.
func (q *inquiry) unasked() set { return q.tally.voters() &^ q.asked &^ q.tally.yes &^ q.tally.no }

// outstanding returns the replicas that were asked and have neither agreed nor
// failed.
func (q *inquiry) outstanding() set { return q.asked &^ q.tally.yes &^ q.tally.no }

// next chooses the next replica that must be asked, and marks it as asked. It
// belongs to a group that would fall short even if all asked replicas agreed.
func (q *inquiry) next() (int, bool) {
	var short set
	for _, g := range q.tally.groups {
		if (g.voters & (q.asked | q.tally.yes) &^ q.tally.no).size() < g.need {
			short |= g.voters
		}
	}
	return q.ask(short)
}

// spare chooses one more replica and marks it as asked.
func (q *inquiry) spare() (int, bool) { return q.ask(q.tally.voters()) }

func (q *inquiry) ask(of set) (int, bool) {
	left := q.unasked() & of
	if left == 0 {
		return 0, false
	}
	i := left.first()
	q.asked = q.asked.with(i)
	return i, true
}

var errNoAnswer = errors.New("no answer in time")

// shortfall returns the error of an inquiry that did not succeed. It describes
// a group that falls short.
func (q *inquiry) shortfall(what string, s *subject) *coord.QuorumError {
	at := -1
	for i := range q.tally.groups { // preferably one that can no longer succeed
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
		e.Side = [...]string{"before", "after"}[at]
	}
	if members := g.voters.size(); members < g.need {
		e.Replicas = append(e.Replicas, coord.ReplicaError{Node: "ring",
			Err: fmt.Errorf("only %d of %d replicas exist", members, s.rf)})
	}
	for i := range s.targets {
		switch {
		case !g.voters.has(i):
		case q.errs[i] != nil:
			e.Replicas = append(e.Replicas, coord.ReplicaError{Node: s.targets[i].node, Err: q.errs[i]})
		case q.expired && !q.tally.yes.has(i) && q.asked.has(i):
			e.Replicas = append(e.Replicas, coord.ReplicaError{Node: s.targets[i].node, Err: errNoAnswer})
		}
	}
	return e
}
