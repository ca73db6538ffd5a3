package coord

import (
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"slices"
	"strings"
)

// The ranges of one transaction have the following limits.
const (
	MaxRanges       = 16
	MaxRangeEntries = 10_000 // MaxRangeEntries bounds the keys that are read.
	MaxScannedNames = 50_000 // MaxScannedNames bounds the entries of all spans.
)

// Interval is the set of names from Low, included, to High, excluded, in the order of their bytes.
type Interval struct{ Low, High string }

// IntervalOf returns the names that have a prefix, and lie between start and end. An empty end means no limit.
func IntervalOf(prefix, start, end string) Interval {
	above := prefix + "\xff" // Names are UTF-8, which lacks this byte.
	return Interval{max(prefix, start), min(above, cmp.Or(end, above))}
}

// CommonPrefix returns a prefix of all names that begin with prefix and lie in [start, end). An empty end is no limit.
// It decides both which grant a range needs, and in which partition the range lies.
func CommonPrefix(prefix, start, end string) string {
	n := 0
	for n < min(len(start), len(end)) && start[n] == end[n] {
		n++
	}
	endIsSuccessor := n < len(start) && n == len(end)-1 && start[n]+1 == end[n]
	if endIsSuccessor {
		n++ // All names in ["a/", "a0") begin with "a/".
	}
	if n > len(prefix) {
		return start[:n]
	}
	return prefix
}

// Contains reports whether a name is in the interval.
func (i Interval) Contains(name string) bool { return i.Low <= name && name < i.High }

// Overlaps reports whether a name can be in both intervals.
func (i Interval) Overlaps(j Interval) bool { return max(i.Low, j.Low) < min(i.High, j.High) }

// Through returns the part of the interval that a scan has passed when it stops after the name last.
func (i Interval) Through(last string, reverse bool) Interval {
	if reverse {
		return Interval{last, i.High}
	}
	return Interval{i.Low, last + "\x00"}
}

// RangeAccess is a range of keys that a transaction uses. It has only the keys of Redis database 0.
type RangeAccess struct {
	Prefix, Start, End string // These fields and Reverse mean the same as in KeysRequest.
	Reverse            bool
	Limit              int  // Limit is how many live keys the transaction reads at most, and is positive.
	ValueBytes         int  // ValueBytes is the total size of the values to fetch. Further values are omitted.
	Deletes            bool // Deletes lets the transaction change the keys that it finds, without declaring them.
}

// Interval returns the names in the range.
func (r *RangeAccess) Interval() Interval { return IntervalOf(r.Prefix, r.Start, r.End) }

// CommonPrefix returns a prefix of all names in the range.
func (r *RangeAccess) CommonPrefix() string { return CommonPrefix(r.Prefix, r.Start, r.End) }

func (r *RangeAccess) compare(a, b string) int {
	if r.Reverse {
		return strings.Compare(b, a)
	}
	return strings.Compare(a, b)
}

// Entry is a key in a range.
type Entry struct {
	Key string
	State
	Omitted bool // Omitted is set if State.Value was not fetched.
	Size    int  // Size is the length of the value as the nodes have listed it, also if Omitted, or 0 if it is unknown.
}

// Range returns the first r.Limit live keys of a range in TransactionRequest.Ranges, with the changes so far.
// It also reports whether Apply has changed a name in that part of the range.
func (d *Draft) Range(r *RangeAccess) (entries []*Entry, changed bool) {
	interval := r.Interval()
	var own []string
	for name, k := range d.keys {
		if k.change.Kind != MutationNone && interval.Contains(name) {
			own = append(own, name)
		}
	}
	slices.SortFunc(own, r.compare)
	add := func(e *Entry) (more bool) {
		if e.Exists {
			entries = append(entries, e)
		}
		return d.budget.Spend(stepBytes+len(e.Key)+len(e.Value)) == nil && len(entries) < r.Limit
	}
	nextOwn := func() *Entry {
		name := own[0]
		own = own[1:]
		changed = true
		return &Entry{Key: name, State: d.keys[name].state}
	}
	for e := range d.view.Scan(r) {
		for len(own) > 0 && r.compare(own[0], e.Key) < 0 {
			if !add(nextOwn()) {
				return entries, changed
			}
		}
		if len(own) > 0 && own[0] == e.Key {
			e = nextOwn()
		}
		if !add(e) {
			return entries, changed
		}
	}
	for more := true; more && len(own) > 0; {
		more = add(nextOwn())
	}
	return entries, changed
}

// RangeVersion returns the SHA-256 of a range's live keys and their versions, in base64url. Unlike the highest version,
// a digest shows deletions. Dead keys are left out, so that their garbage collection changes nothing.
func RangeVersion(entries []*Entry) string {
	digest := sha256.New()
	var b []byte
	for _, e := range entries {
		b = append(append(b[:0], e.Key...), 0)
		b = append(e.Change.Append(b), 0)
		digest.Write(b)
	}
	return base64.RawURLEncoding.EncodeToString(digest.Sum(nil))
}
