package reporting

import (
	"cmp"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/ring"
)

const (
	// maxNarrow limits the narrow digests of a keyspace, because each change passes them all.
	maxNarrow = 16
	// A narrow digest gives way only after its readers have had some time. Otherwise many could keep all from ending.
	minNarrowLifetime = time.Second
	// An unused digest is dropped after some time. A narrow one is needed only until the replicas are repaired.
	wholeLifetime, narrowLifetime = 10 * time.Minute, time.Minute
)

// Scope says which versions of a keyspace a Digest has.
type Scope struct {
	Division *coord.Division
	// Names, unless zero, limits the digest to the client's keys with these names. It is then narrow.
	Names        coord.Interval
	AllDatabases bool
}

func (s *Scope) narrow() bool { return s.Names != coord.Interval{} }

// Rows returns the names of a narrow scope.
func (s *Scope) Rows() coord.Rows {
	return coord.Rows{Start: s.Names.Low, End: s.Names.High, AllDatabases: s.AllDatabases}
}

// Digest has, for each part of a division, the exclusive or of the versions in a scope. It begins with a count of the
// stored versions, and follows all later changes.
type Digest struct {
	Scope
	// Done is closed when the count has ended, or the digest is dropped.
	Done chan struct{}

	// The lock of the Log guards these fields.
	sums             []uint64
	used, countedAt  time.Duration
	counted, dropped bool
	unpaid           int // unpaid is the number of names that the count has visited, until a report has told it.
}

func (d *Digest) follow(c *Change) {
	narrow := d.narrow()
	if !narrow || keyname.Selects(new(d.Rows()), c.key) {
		d.sums[d.Division.PartOf(c.token)] ^= c.before.sumIn(narrow) ^ c.after.sumIn(narrow)
	}
}

func (d *Digest) isIdle(now time.Duration) bool {
	if d.narrow() {
		return d.counted && now-d.used > narrowLifetime
	}
	return now-d.used > wholeLifetime
}

func (k *keyspace) dropDigests(drops func(*Digest) bool) {
	k.digests = slices.DeleteFunc(k.digests, func(d *Digest) bool {
		d.dropped = drops(d)
		if d.dropped && !d.counted {
			close(d.Done)
		}
		return d.dropped
	})
}

// Digest returns the digest of a scope, or nil.
func (l *Log) Digest(name string, s Scope) *Digest {
	l.mu.Lock()
	defer l.mu.Unlock()
	k := l.keyspaces[name]
	if k == nil {
		return nil
	}
	for _, d := range k.digests {
		if d.Division.ID == s.Division.ID && d.Names == s.Names && d.AllDatabases == s.AllDatabases {
			d.used = time.Since(l.started)
			return d
		}
	}
	return nil
}

// MakeRoom reports whether a keyspace may have another narrow digest, and drops one if that is needed.
func (l *Log) MakeRoom(name string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	k := l.of(name)
	narrow := slices.DeleteFunc(slices.Clone(k.digests), func(d *Digest) bool { return !d.narrow() })
	if len(narrow) < maxNarrow {
		return true
	}

	longAgo := time.Since(l.started) - minNarrowLifetime
	spent := slices.DeleteFunc(narrow, func(d *Digest) bool { return !d.counted || d.countedAt > longAgo })
	if len(spent) == 0 {
		return false
	}
	least := slices.MinFunc(spent, func(a, b *Digest) int { return cmp.Compare(a.used, b.used) })
	k.dropDigests(func(d *Digest) bool { return d == least })
	return true
}

// Follow begins a digest between two commits. The caller must count the versions of that instant, and then call
// Complete or Abandon.
func (l *Log) Follow(name string, s Scope) *Digest {
	l.mu.Lock()
	defer l.mu.Unlock()
	k := l.of(name)
	d := &Digest{Scope: s, Done: make(chan struct{}), sums: NewSums(s.Division), used: time.Since(l.started)}
	k.digests = append(k.digests, d)
	return d
}

// NewSums returns a zero for each part of a division.
func NewSums(d *coord.Division) []uint64 { return make([]uint64, slices.Max(d.Parts)+1) }

// AddNarrow adds a version to the sums of a narrow digest.
func AddNarrow(sums []uint64, d *coord.Division, token ring.Token, key string, h *coord.Head) {
	if h.Exists() && !coord.IsPlaceholder(key, h) {
		sums[d.PartOf(token)] ^= coord.VersionChecksum(key, h)
	}
}

// Complete gives a digest the sums of its first instant, and the number of names that those have cost.
func (l *Log) Complete(d *Digest, sums []uint64, visited int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if d.dropped {
		return
	}
	for i, sum := range sums {
		d.sums[i] ^= sum
	}
	d.counted = true
	d.countedAt = time.Since(l.started)
	d.unpaid = visited
	close(d.Done)
}

// Abandon drops a digest whose count has failed.
func (l *Log) Abandon(name string, d *Digest) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if k := l.keyspaces[name]; k != nil {
		k.dropDigests(func(other *Digest) bool { return other == d })
	}
}
