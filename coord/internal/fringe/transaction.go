package fringe

import (
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// A transaction holds locks while it reads, and so must not wait for others. It walks first, and then ends the Try at
// its last row. It goes on from any stage but a void one, because the result counts only after a check.

// EndAt gives a Try with Setup.EndsLater its rows: those up to a name, or all if that is empty. It takes the witnesses
// of Open, and the coord.LockID of the transaction, whose locks are never met.
func (t *Try) EndAt(last string, witnesses []Witness, own uint64) {
	t.EndsLater = false
	t.last = last
	t.own = own
	if t.stage.Void() {
		return
	}

	t.meetFringe()
	for i := range witnesses {
		t.meetLocks(witnesses[i].Locks)
	}
	t.advance()
	if t.touches() || hasMoreLocks(witnesses) {
		t.stage = Touched
	}
}

// Check makes a Try that has ended, and has no expiries to settle, need the stage Checking. It applies rule 14.
// The transaction may have another lock by now.
func (t *Try) Check(own uint64) {
	t.own = own
	t.locks = slices.DeleteFunc(t.locks, func(l coord.LockedVersion) bool { return l.Lock == own })
	if !t.stage.Void() {
		t.unchecked = true
		t.advance()
	}
}
