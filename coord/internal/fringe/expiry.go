package fringe

import (
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// expiries is the state of rules 12 and 13.
type expiries struct {
	known map[string]bool // known has the keys whose expiries are settled, or are in one of the two lists.
	// doubtful are settled unless a node doubts them. unsettled need a quorum read.
	doubtful, unsettled []coord.ExpiredVersion
	// unchecked is set from when an unsettled expiry is noted until the check after its read. checked is set from then.
	unchecked, checked bool
}

// passEnded advances the reading's time to the latest expiry that a faster clock has stored. Otherwise it could show
// other values with that expiry as live. The result is false if it has done so in its first walks.
func (t *Try) passEnded(witnesses []Witness) (ok bool) {
	for i := range witnesses {
		ended := coord.Head{Stripped: true, Expires: witnesses[i].Ended - 1}
		t.At = max(t.At, ended.EndedAhead(time.Unix(0, t.At)))
	}
	return !slices.ContainsFunc(witnesses, func(w Witness) bool {
		return w.Walked.NextExpiry != 0 && w.Walked.NextExpiry <= t.At
	})
}

// Expired returns the versions of the stages Doubting and Storing. The caller must not change them.
func (t *Try) Expired() []coord.ExpiredVersion {
	if t.stage == Doubting {
		return t.doubtful
	}
	return t.unsettled
}

func (t *Try) noteExpired(expired []coord.ExpiredVersion) {
	for _, v := range expired {
		// A slow clock may still find the value live, unless its expiry is stored.
		if isRecent := !v.Stripped && v.Expires > t.Passed; isRecent {
			t.noteUnsettled(v)
		} else if t.isNew(v.Key) {
			t.doubtful = append(t.doubtful, v)
		}
	}
}

// noteEnded notes an expiry that some replicas have stored, and a majority perhaps not.
func (t *Try) noteEnded(c *coord.LoggedChange) {
	t.noteUnsettled(coord.ExpiredVersion{Position: coord.Position{Key: c.Key}, Value: c.After.Value})
}

func (t *Try) noteUnsettled(v coord.ExpiredVersion) {
	if t.isNew(v.Key) {
		t.unsettled = append(t.unsettled, v)
		t.unchecked = true
	}
}

// isNew reports whether the expiry of a key is noted for the first time.
func (e *expiries) isNew(key string) bool {
	if e.known[key] {
		return false
	}
	if e.known == nil {
		e.known = map[string]bool{}
	}
	e.known[key] = true
	return true
}

// Doubted takes the indexes in Expired of the versions that any node doubts.
func (t *Try) Doubted(indexes []int) {
	slices.Sort(indexes)
	for _, i := range slices.Compact(indexes) {
		t.unsettled = append(t.unsettled, t.doubtful[i])
		t.unchecked = true
	}
	t.doubtful = nil
	t.advance()
}

// Stored takes the versions that quorum reads have found for the first keys of Expired.
func (t *Try) Stored(found []coord.KeyVersion) {
	for i := range found {
		head := &found[i].Version.Head
		if coord.ValueID(head) != t.unsettled[i].Value || head.Live(time.Unix(0, t.At)) {
			t.stage = Touched
			return
		}
	}
	t.unsettled = t.unsettled[len(found):]
	t.advance()
}
