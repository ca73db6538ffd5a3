package claims

import (
	"slices"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
)

// maxIntervals limits the claimed intervals of one keyspace.
const maxIntervals = 64

// interval is a transaction's claim on all names that it has scanned.
type interval struct {
	coord.Interval
	entry
}

// ClaimInterval records for a limited time (hold) that a transaction wants the names of an interval to stay unchanged.
// A keyspace with too many intervals keeps those of the earliest transactions.
func (t *Table) ClaimInterval(keyspace string, names coord.Interval, since coord.Since, hold time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := t.removeEnded()
	if _, ended := t.ended[since]; ended {
		return // The scan was overtaken by the end of its transaction.
	}

	kept := slices.DeleteFunc(t.intervals[keyspace], func(i interval) bool {
		renewed := i.claim.Since == since && names.Low <= i.Low && i.High <= names.High
		return renewed || !now.Before(i.ends)
	})
	at := 0
	for at < len(kept) && kept[at].claim.Before(since) {
		at++
	}
	kept = slices.Insert(kept, at, interval{
		coord.Interval{Low: strings.Clone(names.Low), High: strings.Clone(names.High)},
		entry{coord.Priority{Since: since, Exclusive: true}, now.Add(min(hold, maxHold))},
	})
	if t.intervals == nil {
		t.intervals = map[string][]interval{}
	}
	t.intervals[strings.Clone(keyspace)] = kept[:min(len(kept), maxIntervals)]
	t.size.Store(int64(len(t.byKey) + len(t.intervals)))
}

// EndIntervals forgets the intervals that a transaction has claimed in a keyspace, and ignores its further ones.
func (t *Table) EndIntervals(keyspace string, since coord.Since) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := t.removeEnded()
	if t.ended == nil {
		t.ended = map[coord.Since]time.Time{}
	}
	if len(t.ended) < maxClaims {
		t.ended[since] = now
	}

	kept := slices.DeleteFunc(t.intervals[keyspace], func(i interval) bool { return i.claim.Since == since })
	if len(kept) == 0 {
		delete(t.intervals, keyspace)
	} else {
		t.intervals[strings.Clone(keyspace)] = kept
	}
	t.size.Store(int64(len(t.byKey) + len(t.intervals)))
}

// Overlaps reports whether a transaction has claimed an interval that has one of some names.
func (t *Table) Overlaps(keyspace string, names coord.Interval) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	return slices.ContainsFunc(t.intervals[keyspace], func(i interval) bool {
		return now.Before(i.ends) && i.Overlaps(names)
	})
}

// covering returns the earliest claim on an interval that contains a key. The caller holds mu.
func (t *Table) covering(key *coord.Position, now time.Time) coord.Priority {
	// No range has these keys. A claim on a transaction record would hold back the commit of the claimant itself.
	if coord.IsInternalKey(key.Key) || keyname.Database(key.Key) != 0 {
		return coord.Priority{}
	}
	for _, i := range t.intervals[key.Keyspace] {
		if now.Before(i.ends) && i.Contains(key.Key) {
			return i.claim
		}
	}
	return coord.Priority{}
}
