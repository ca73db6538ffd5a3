package fringe

import (
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// Locked returns the met locks that have not ended. The caller must not change them.
func (t *Try) Locked() []coord.LockedVersion { return t.locks }

// meetLocks applies rule 10 to some locked versions.
func (t *Try) meetLocks(locks []coord.LockedVersion) {
	for _, l := range locks {
		if l.Lock != t.own && t.mayGetRow(l.Key, l.Part) {
			t.locks = append(t.locks, l)
		}
	}
}

// meetFringe notes the locks and the stored expiries in the fringe.
func (t *Try) meetFringe() {
	for _, changes := range t.fringe {
		for _, c := range changes {
			t.meetVersion(c, &c.Before)
			t.meetVersion(c, &c.After)
			if c.After.Stripped && t.hasAnyRow(changes) {
				t.noteEnded(c)
			}
		}
	}
}

func (t *Try) meetVersion(c *coord.LoggedChange, v *coord.LoggedVersion) {
	if v.Lock != 0 {
		lock := coord.LockedVersion{Key: c.Key, Part: c.Part, Timestamp: v.Timestamp, Value: v.Value, Lock: v.Lock}
		t.meetLocks([]coord.LockedVersion{lock})
	}
}

// fate is what the logs show of a lock.
type fate uint8

const (
	held fate = iota
	harmless
	harmful // The transaction has changed a row, or may have.
)

// dropEndedLocks applies rule 11, and reports false if a lock voids the try.
func (t *Try) dropEndedLocks() (ok bool) {
	ok = true
	t.locks = slices.DeleteFunc(t.locks, func(l coord.LockedVersion) bool {
		f := t.fateOf(&l)
		ok = ok && f != harmful
		return f != held
	})
	return ok
}

func (t *Try) fateOf(l *coord.LockedVersion) fate {
	f := held
	for _, changes := range [...][]*coord.LoggedChange{t.fringe[l.Key], t.later[l.Key]} {
		for _, c := range changes {
			if c.Passed || c.After.Timestamp <= l.Timestamp || c.After.Lock == l.Lock {
				continue
			}
			if t.isHarmlessEnd(l, c) {
				return harmless
			}
			f = harmful
		}
	}
	return f
}

// isHarmlessEnd reports whether a change to a version after a lock shows that its transaction has altered no row.
func (t *Try) isHarmlessEnd(l *coord.LockedVersion, c *coord.LoggedChange) bool {
	if c.After.Value == l.Value {
		return true
	}
	// One conditional change has followed the locked value. Either it is the transaction's, or that has made none.
	tells := c.Before.Value == l.Value && !c.Skips
	return tells && !t.hasRow(c, &c.Before) && !t.hasRow(c, &c.After)
}
