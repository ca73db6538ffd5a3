package coord

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
)

// MaxClockEntries is the maximum number of entries in a vector clock. When a
// clock grows beyond it, the entries with the oldest updates are dropped. This
// loses only the reason why a version replaced another. It never changes which
// one wins, because versions are ordered by timestamp.
const MaxClockEntries = 16

// ClockEntry counts the writes of one coordinator to one key.
type ClockEntry struct {
	ID      string // the coordinator's node id
	Counter int64  // from 1
	// Updated is the timestamp of the version that last incremented Counter.
	// The oldest entries are pruned first, and the newest shows Head.Origin.
	Updated int64
}

// Clock is a vector clock. Its entries are sorted by ID, and each ID occurs
// once. The nil Clock precedes every other. Clocks are values: no method
// changes its receiver, and a Clock that was passed on is never changed.
type Clock []ClockEntry

// Relation is how two clocks relate to each other.
type Relation uint8

// Equal clocks count the same writes. A clock is Before another if it counts
// only some of that one's writes, and After another if it counts all of them
// and more. Of two Concurrent clocks, each counts a write that the other does
// not.
const (
	Equal Relation = iota
	Before
	After
	Concurrent
)

func (r Relation) String() string {
	return [...]string{"equal", "before", "after", "concurrent"}[r]
}

// Counter returns the counter of id, or 0 if it has none.
func (c Clock) Counter(id string) int64 {
	for i := range c {
		if c[i].ID == id {
			return c[i].Counter
		}
	}
	return 0
}

// Compare returns how c relates to d.
func (c Clock) Compare(d Clock) Relation {
	var more, less bool
	i, j := 0, 0
	for i < len(c) && j < len(d) {
		switch order := cmp.Compare(c[i].ID, d[j].ID); {
		case order < 0:
			more = true
			i++
		case order > 0:
			less = true
			j++
		default:
			more = more || c[i].Counter > d[j].Counter
			less = less || c[i].Counter < d[j].Counter
			i++
			j++
		}
	}
	more = more || i < len(c)
	less = less || j < len(d)
	switch {
	case more && less:
		return Concurrent
	case more:
		return After
	case less:
		return Before
	}
	return Equal
}

// Join returns the least clock that counts all writes of both c and d. If c or
// d already is that clock, it is returned without a copy. The result may have
// more than MaxClockEntries; With prunes it.
func (c Clock) Join(d Clock) Clock {
	switch c.Compare(d) {
	case Equal, After:
		return c
	case Before:
		return d
	}
	joined := make(Clock, 0, len(c)+len(d))
	i, j := 0, 0
	for i < len(c) || j < len(d) {
		switch {
		case j == len(d) || i < len(c) && c[i].ID < d[j].ID:
			joined = append(joined, c[i])
			i++
		case i == len(c) || d[j].ID < c[i].ID:
			joined = append(joined, d[j])
			j++
		default:
			later := c[i]
			if d[j].Counter > later.Counter {
				later = d[j]
			}
			joined = append(joined, later)
			i++
			j++
		}
	}
	return joined
}

// With returns a copy of c in which the counter of id is counter, last
// incremented at updated. It is pruned to MaxClockEntries, but never loses the
// entry of id.
func (c Clock) With(id string, counter, updated int64) Clock {
	at, found := slices.BinarySearchFunc(c, id, func(e ClockEntry, id string) int { return cmp.Compare(e.ID, id) })
	size := len(c)
	if !found {
		size++
	}
	next := make(Clock, 0, size)
	next = append(next, c[:at]...)
	next = append(next, ClockEntry{ID: id, Counter: counter, Updated: updated})
	if found {
		at++
	}
	next = append(next, c[at:]...)
	for len(next) > MaxClockEntries {
		oldest := -1
		for i := range next {
			if next[i].ID != id && (oldest < 0 || next[i].Updated < next[oldest].Updated) {
				oldest = i
			}
		}
		next = slices.Delete(next, oldest, oldest+1)
	}
	return next
}

// String formats the clock as in {a:1 b:3}.
func (c Clock) String() string {
	var b strings.Builder
	b.WriteByte('{')
	for i, e := range c {
		if i > 0 {
			b.WriteByte(' ')
		}
		b.WriteString(e.ID)
		b.WriteByte(':')
		b.WriteString(strconv.FormatInt(e.Counter, 10))
	}
	b.WriteByte('}')
	return b.String()
}
