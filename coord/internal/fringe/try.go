package fringe

import (
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
)

// Stage says what a Try needs next, or how it has ended.
//
//	opened -> [Doubting -> [Storing -> [Checking ->]]] [Awaiting ->] Final
//
// Any of these can lead to a void stage instead. More ranges or expiries take a final Try back to the beginning.
type Stage uint8

const (
	Final    Stage = iota
	Doubting       // The nodes must say which of Try.Expired they doubt, for Try.Doubted.
	Storing        // Quorum reads must store the expiries of Try.Expired, for Try.Stored.
	Checking       // The nodes must report their later changes, for Try.Fetched.
	Awaiting       // The same, until they show the end of each of Try.Locked.

	// The remaining stages are void.
	Touched     // A change, a lock or an expiry may have altered the result.
	Forgotten   // A log does not reach back to the moment.
	Unexplained // The replicas of some parts differ by more than their tails.
)

// Void reports whether the reading needs another try.
func (s Stage) Void() bool { return s >= Touched }

// Witness is one node's response to the first round.
type Witness struct {
	coord.Report
	Parts, Executes []coord.Part // These are as in the request.
	// Took is the time from the moment to the response.
	Took time.Duration
}

// window returns the age up to which the node's changes may have come after the moment.
func (w *Witness) window() time.Duration { return w.Took - w.Busy }

// Setup describes a Try.
type Setup struct {
	// Ranges and Reverse are as in the requests, but a range may name more keys than a request can.
	Ranges  []coord.Rows
	Reverse bool
	// At is the coordinator's time at the moment, and Passed a time that all clocks had passed by then.
	At, Passed int64
	// Ignores, unless nil, reports whether the result would be the same whatever happens to a key.
	Ignores func(key string) bool
	// EndsLater is set if the first range has no rows until Try.EndAt says where its walks have ended.
	EndsLater bool
}

// Try is the state machine of one attempt at a reading. Only one goroutine may use it.
type Try struct {
	Setup
	stage Stage
	// ends has the last row of each part whose first range ends early.
	ends map[coord.Part]string
	last string // last is the last row of all parts, or empty.
	own  uint64 // own is the lock of the reading's transaction, or 0.

	fringe map[string][]*coord.LoggedChange
	// later has the changes that were fetched only for their unlocks.
	later map[string][]*coord.LoggedChange

	locks []coord.LockedVersion // locks are those that were met, and have not ended.
	expiries

	unexplained []coord.Part
	differing   []Difference
}

// Open returns the Try of a first round. It keeps the witnesses' changes.
func Open(s Setup, witnesses []Witness) *Try {
	t := &Try{Setup: s}
	for i := range witnesses {
		w := &witnesses[i]
		if w.Reach <= w.window() {
			t.stage = Forgotten
			return t
		}
		if w.Walked.Complete && !w.Walked.Ended {
			t.endEarly(w.Executes, w.Walked.Last)
		}
	}

	t.findFringe(witnesses)
	switch {
	case len(t.unexplained) > 0:
		t.stage = Unexplained
	case !t.passEnded(witnesses) || t.touches():
		t.stage = Touched
	case !s.EndsLater && hasMoreLocks(witnesses):
		t.stage = Touched
	default:
		t.meetFringe() // An expiry that is stored in the fringe must not pass for an old one.
		for i := range witnesses {
			t.meetLocks(witnesses[i].Locks)
			t.noteExpired(witnesses[i].Walked.Expired)
		}
		t.advance()
	}
	return t
}

func hasMoreLocks(witnesses []Witness) bool {
	return slices.ContainsFunc(witnesses, func(w Witness) bool { return w.MoreLocks })
}

func (t *Try) endEarly(parts []coord.Part, last string) {
	if t.ends == nil {
		t.ends = map[coord.Part]string{}
	}
	for _, part := range parts {
		t.ends[part] = last
	}
}

// Stage returns what the Try needs next.
func (t *Try) Stage() Stage { return t.stage }

// Unexplained returns the parts that have caused that stage.
func (t *Try) Unexplained() []coord.Part { return t.unexplained }

// InFringe reports whether a key's version may not be committed.
func (t *Try) InFringe(key string) bool { return t.fringe[key] != nil }

// Extend adds a range of named keys to a final Try. The reports must have covered these keys. Their locks and expiries
// in the snapshots come with their walks.
func (t *Try) Extend(named coord.Rows) {
	t.Ranges = append(slices.Clip(t.Ranges), named)
	if t.touches() {
		t.stage = Touched
		return
	}
	t.meetFringe()
	t.unchecked = t.checked // That check has left these keys out.
	t.advance()
}

// Walked takes the result of a later walk of a final Try.
func (t *Try) Walked(w *coord.Walked) {
	if t.stage.Void() {
		return
	}
	t.meetLocks(w.Locks)
	t.noteExpired(w.Expired)
	t.advance()
}

// Fetched takes what each node has changed since its last report, or after Extend since its first. complete is false
// if a log has forgotten some of that.
func (t *Try) Fetched(changes [][]coord.LoggedChange, complete bool) {
	if t.stage.Void() {
		return
	}
	if !complete {
		t.stage = Forgotten
		return
	}

	for _, ofNode := range changes {
		for i := range ofNode {
			add(&t.later, &ofNode[i])
		}
	}
	if t.stage == Checking {
		t.check()
	} else {
		t.advance()
	}
}

// check lengthens the windows by all that was fetched.
func (t *Try) check() {
	for _, changes := range t.later {
		for _, c := range changes {
			add(&t.fringe, c)
		}
	}
	t.later = nil
	t.unchecked = false
	t.checked = true
	if t.touches() {
		t.stage = Touched
		return
	}
	t.meetFringe()
	t.advance()
}

func add(byKey *map[string][]*coord.LoggedChange, c *coord.LoggedChange) {
	if *byKey == nil {
		*byKey = map[string][]*coord.LoggedChange{}
	}
	(*byKey)[c.Key] = append((*byKey)[c.Key], c)
}

// advance finds the stage of a Try whose fringe does not touch. Expiries come first, because each wait lengthens the
// windows of their check.
func (t *Try) advance() {
	switch {
	case !t.dropEndedLocks():
		t.stage = Touched
	case len(t.doubtful) > 0:
		t.stage = Doubting
	case len(t.unsettled) > 0:
		t.stage = Storing
	case t.unchecked:
		t.stage = Checking
	case len(t.locks) > 0:
		t.stage = Awaiting
	default:
		t.stage = Final
	}
}

// touches applies rule 8. The version in the snapshot is among those of the fringe: if the executor has not changed
// the key, it still has the one with which the others' changes begin.
func (t *Try) touches() bool {
	for _, changes := range t.fringe {
		if t.hasAnyRow(changes) && t.altersValue(changes) {
			return true
		}
	}
	return false
}

func (t *Try) hasAnyRow(changes []*coord.LoggedChange) bool {
	return slices.ContainsFunc(changes, func(c *coord.LoggedChange) bool {
		return t.hasRow(c, &c.Before) || t.hasRow(c, &c.After)
	})
}

// altersValue reports whether some changes of a key have two values, or end one that is live at the reading's time.
func (t *Try) altersValue(changes []*coord.LoggedChange) bool {
	value := changes[0].Before.Value
	return slices.ContainsFunc(changes, func(c *coord.LoggedChange) bool {
		endsLive := c.After.Stripped && c.After.Expires >= t.At // A stored expiry is a nanosecond early.
		return c.Before.Value != value || c.After.Value != value || endsLive
	})
}

// hasRow reports whether one of the two versions of a change has a row, even an expired one.
func (t *Try) hasRow(c *coord.LoggedChange, v *coord.LoggedVersion) bool {
	if !v.Valued {
		return false
	}
	first := &t.Ranges[0]
	if first.Index == 0 {
		return t.mayGetRow(c.Key, c.Part)
	}
	hasEntry := v.Indexed && (v.Entry == "" || t.reaches(v.Entry, c.Part)) && keyname.Selects(first, c.Key)
	return hasEntry || t.isNamed(c.Key)
}

// mayGetRow reports whether some value of a key would have a row.
func (t *Try) mayGetRow(key string, part coord.Part) bool {
	first := &t.Ranges[0]
	inFirst := keyname.Selects(first, key) && (first.Index != 0 || t.reaches(key, part))
	return (inFirst && (t.Ignores == nil || !t.Ignores(key))) || t.isNamed(key)
}

// isNamed reports whether a key is in a further range.
func (t *Try) isNamed(key string) bool {
	for i := 1; i < len(t.Ranges); i++ {
		if keyname.Selects(&t.Ranges[i], key) {
			return true
		}
	}
	return false
}

// reaches reports whether the first range of a part goes as far as a row.
func (t *Try) reaches(name string, part coord.Part) bool {
	isWithin := func(end string) bool { return end == "" || name == end || (name < end) != t.Reverse }
	return !t.EndsLater && isWithin(t.ends[part]) && isWithin(t.last)
}
