package reporting

import (
	"slices"
	"sort"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
)

const (
	// maxChangeBytes and maxLockBytes limit a report, which must fit into a message.
	maxChangeBytes, maxLockBytes = 4 << 20, 3 << 20
	shortBytes                   = 1 << 20
	// These are about the sizes in a message, without the names.
	loggedChangeBytes, lockedVersionBytes = 96, 40
)

// Instant is the state of a keyspace at one instant.
type Instant struct {
	At     time.Time // At is just before that instant.
	req    *coord.ReportRequest
	ranges []coord.Rows
	now    time.Duration // now is the age of the Log at At.
	report coord.Report

	changes   []Change
	forgotten place
	sums      []uint64 // sums is nil if there is no digest.
}

// Read returns the present state for a request, whose Division must be whole. The digest may be nil.
func (l *Log) Read(req *coord.ReportRequest, d *Digest) *Instant {
	// A commit that enters the log later is not older than now.
	s := &Instant{At: time.Now(), req: req, ranges: req.Covered()}
	s.now = s.At.Sub(l.started)

	l.mu.Lock()
	defer l.mu.Unlock()
	s.report.Position.Changes = l.changes
	s.report.MoreLocks = req.Walk != nil && !l.knowsLocks
	s.forgotten = l.forgotten
	k := l.keyspaces[req.Keyspace]
	if k == nil {
		return s
	}

	s.changes = k.changes
	s.forgotten = k.forgotten
	s.report.Ended = k.ended
	if d != nil && d.counted && !d.dropped {
		s.sums = slices.Clone(d.sums)
		s.report.Visited = d.unpaid
		d.unpaid = 0
	}
	s.report.Counting = d != nil && s.sums == nil
	if req.Walk != nil {
		s.listLocks(k)
	}
	return s
}

// IsLong reports whether a report leaves too little room in its message for the result of a walk.
func IsLong(r *coord.Report) bool {
	bytes := 0
	for i := range r.Changes {
		c := &r.Changes[i]
		bytes += loggedChangeBytes + len(c.Key) + len(c.Before.Entry) + len(c.After.Entry)
	}
	for i := range r.Locks {
		bytes += lockedVersionBytes + len(r.Locks[i].Key)
	}
	return bytes > shortBytes
}

func (s *Instant) listLocks(k *keyspace) {
	bytes := 0
	for key, l := range k.locks {
		if !s.selects(key) {
			continue
		}
		part := s.req.Division.PartOf(l.token)
		if _, executes := slices.BinarySearch(s.req.Walk.Executes, part); !executes {
			continue
		}
		bytes += lockedVersionBytes + len(key)
		if bytes > maxLockBytes {
			s.report.MoreLocks = true
			return
		}
		locked := coord.LockedVersion{Key: key, Part: part, Timestamp: l.timestamp, Value: l.value, Lock: l.id}
		s.report.Locks = append(s.report.Locks, locked)
	}
}

// selects reports whether a key can have a row in one of the request's ranges.
func (s *Instant) selects(key string) bool {
	for i := range s.ranges {
		if keyname.Selects(&s.ranges[i], key) {
			return true
		}
	}
	return false
}

// NamedVersion is a version that a node has looked up for a narrow digest.
type NamedVersion struct {
	coord.Position
	Head coord.Head
}

// AddNamed adds some keys to a narrow digest, and begins one if the request needs no other.
//
// The caller has looked them up before the instant. The log has whatever has happened to them since, because a report
// counts only if it reaches back beyond its request.
func (s *Instant) AddNamed(versions []NamedVersion, alone bool) {
	if alone {
		s.sums = NewSums(s.req.Division)
	}
	if s.sums == nil || len(versions) == 0 {
		return
	}

	latest := map[string]uint64{}
	for i := s.first(); i < len(s.changes); i++ {
		if c := &s.changes[i]; !c.passed && s.selects(c.key) {
			latest[c.key] = c.after.sumIn(true)
		}
	}
	for i := range versions {
		v := &versions[i]
		if sum, changed := latest[v.Key]; changed {
			s.sums[s.req.Division.PartOf(v.Token)] ^= sum
		} else {
			AddNarrow(s.sums, s.req.Division, v.Token, v.Key, &v.Head)
		}
	}
}

// first returns the index of the first change that the request asks for.
func (s *Instant) first() int {
	return sort.Search(len(s.changes), func(i int) bool {
		if s.req.Since != (coord.LogPosition{}) {
			return s.changes[i].number > s.req.Since.Changes
		}
		return s.changes[i].age(s.now) < s.req.Tail
	})
}

// Report returns the report without the node's incarnation, and without what the log does not know.
func (s *Instant) Report() coord.Report {
	req := s.req
	report := s.report
	for _, part := range req.Parts {
		if int(part) < len(s.sums) {
			report.Digests = append(report.Digests, s.sums[part])
		}
	}

	follows := req.Since != (coord.LogPosition{})
	switch {
	case !follows:
		report.Reach = min(req.Tail, s.forgotten.age(s.now))
	case req.Since.Changes < s.forgotten.number:
		return coord.Report{}
	default:
		report.Reach = lifetime
	}

	// The newest changes come first, because a report that is too long must lack the oldest.
	bytes := 0
	first := s.first()
	report.Older = first > 0
	for i := len(s.changes) - 1; i >= first; i-- {
		c := &s.changes[i]
		if ((req.Narrow || follows) && !s.selects(c.key)) || !req.Has(c.token) {
			continue
		}
		logged := c.describe(req)
		logged.Age = c.age(s.now)
		bytes += loggedChangeBytes + len(c.key) + len(logged.Before.Entry) + len(logged.After.Entry)
		if bytes > maxChangeBytes && follows {
			return coord.Report{}
		}
		if bytes > maxChangeBytes {
			report.Reach = min(report.Reach, logged.Age)
			break
		}
		report.Changes = append(report.Changes, logged)
	}
	slices.Reverse(report.Changes)
	return report
}
