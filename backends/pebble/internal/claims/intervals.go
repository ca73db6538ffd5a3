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

// After a claim, the writers of its names get restFactor times its length to themselves, but at most maxRest.
// So pages take about a tenth of the writers' time, however many wait for a range that never rests.
const (
	restFactor = 9
	maxRest    = 2 * time.Second
)

// interval is the claim of a transaction or a page on all names that it has scanned.
type interval struct {
	coord.Interval
	entry
	keys  []coord.Position // keys, unless empty, limits the claim to some of the names. It is sorted by name.
	began time.Time
}

// ClaimKeys records for a limited time that a request wants the names of an interval to stay unchanged, or only some
// keys among them. A keyspace with too many intervals keeps those of the earliest requests.
func (t *Table) ClaimKeys(keyspace string, names coord.Interval, keys []coord.Position, claim coord.Claim) {
	since := claim.Transaction
	keys = slices.Clone(keys)
	for i := range keys {
		keys[i] = coord.Position{Key: strings.Clone(keys[i].Key)}
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	now := t.removeEnded()
	if _, ended := t.ended[since]; ended {
		return // The scan was overtaken by the end of its transaction.
	}

	began := now
	kept := slices.DeleteFunc(t.intervals[keyspace], func(i interval) bool {
		if i.claim.Since == since && now.Before(i.ends) && i.began.Before(began) {
			began = i.began
		}
		renewed := i.claim.Since == since && names.Low <= i.Low && i.High <= names.High
		return renewed || !now.Before(i.ends)
	})
	at := 0
	for at < len(kept) && kept[at].claim.Before(since) {
		at++
	}
	kept = slices.Insert(kept, at, interval{
		coord.Interval{Low: strings.Clone(names.Low), High: strings.Clone(names.High)},
		entry{coord.Priority{Since: since, Exclusive: true}, now.Add(min(claim.For, maxHold))},
		keys, began,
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

	for _, i := range t.intervals[keyspace] {
		if i.claim.Since == since {
			t.beginRest(keyspace, i, now)
		}
	}
	kept := slices.DeleteFunc(t.intervals[keyspace], func(i interval) bool { return i.claim.Since == since })
	if len(kept) == 0 {
		delete(t.intervals, keyspace)
	} else {
		t.intervals[strings.Clone(keyspace)] = kept
	}
	t.size.Store(int64(len(t.byKey) + len(t.intervals)))
}

// beginRest remembers a claim that has just ended. The caller holds mu.
func (t *Table) beginRest(keyspace string, ended interval, now time.Time) {
	lasted := min(now.Sub(ended.began), ended.ends.Sub(ended.began))
	rest := interval{Interval: ended.Interval, entry: entry{ends: now.Add(min(restFactor*lasted, maxRest))}}
	resting := slices.DeleteFunc(t.resting[keyspace], func(i interval) bool { return !now.Before(i.ends) })
	if t.resting == nil {
		t.resting = map[string][]interval{}
	}
	t.resting[strings.Clone(keyspace)] = append(resting[max(len(resting)-maxIntervals, 0):], rest)
}

// Rest returns for how long the writers of some names should be spared another claim. It is only an advice.
func (t *Table) Rest(keyspace string, names coord.Interval) (rest time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, i := range t.resting[keyspace] {
		if i.Overlaps(names) {
			rest = max(rest, time.Until(i.ends))
		}
	}
	return rest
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
	if coord.IsInternalKey(key.Key) {
		return coord.Priority{}
	}
	database := keyname.Database(key.Key)
	for _, i := range t.intervals[key.Keyspace] {
		if !now.Before(i.ends) || !i.Contains(key.Key) {
			continue
		}
		// A range of database 0 passes over the names of the others.
		inRange := len(i.keys) == 0 && (database == 0 || database == keyname.Database(i.Low))
		if inRange || coord.HasKey(i.keys, key.Key) {
			return i.claim
		}
	}
	return coord.Priority{}
}
