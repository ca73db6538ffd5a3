package sim

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/ops/test/support/mutant"
)

// These are the predicates P1 to P12, checked with full knowledge at the
// moment at which each can be broken. None of them uses the engine's own
// comparisons.

// identity identifies a version.
type identity struct {
	timestamp   int64
	writer      string
	incarnation uint64
}

func identityOf(h *coord.Head) identity {
	return identity{h.Timestamp, h.Writer.ID, h.Writer.Incarnation}
}

func compareIdentity(g, h *coord.Head) int {
	return cmp.Or(cmp.Compare(g.Timestamp, h.Timestamp), cmp.Compare(g.Writer.ID, h.Writer.ID),
		cmp.Compare(g.Writer.Incarnation, h.Writer.Incarnation))
}

// record is a version that was issued.
type record struct {
	version   coord.Version
	request   *simRequest
	group     *effect
	attempt   int
	applied   bool    // by at least one replica
	forbidden bool    // a client was told that it is not applied
	origin    *record // the first version with the same change; nil: this one
	// follows is the version that had been collected when a write at level one issued this
	// one. Such a write asks one replica, which may lack the low-water mark, and so it may
	// be ordered before that version. It is still a new write, and not a value that returns.
	follows *record

	round    *simRound // the multi-key round that has proposed it, or nil
	storedAt int64     // the number of the event in which a replica first stored it
	storedBy nodeSet   // the replicas that have stored it for calls of the epoch storedIn
	storedIn uint64
	unwarned bool // a replica has reported it to a read without a multi-key promise
}

// first returns the first version that made the same change.
func (r *record) first() *record {
	if r.origin != nil {
		return r.origin
	}
	return r
}

// effect is the effect of one request with an idempotency key, or of one
// attempt without.
type effect struct {
	since     protocol.Instant // when the request was first made
	applied   *record          // the version that replicas received
	responded *record          // the version that clients were told
	mixed     bool             // the idempotency key was used for different requests
}

// violation is a predicate that did not hold.
type violation struct {
	predicate string
	key       *simKey
	what      string
	at        protocol.Instant
}

func (v *violation) Error() string {
	where := ""
	if v.key != nil {
		where = ", key " + v.key.name
	}
	return fmt.Sprintf("%s is violated at %v%s: %s", v.predicate, time.Duration(v.at), where, v.what)
}

func (s *sim) violate(k *simKey, predicate, format string, args ...any) {
	if s.violation != nil || (s.predicate != "" && predicate != s.predicate) {
		return
	}
	s.violation = &violation{predicate, k, fmt.Sprintf(format, args...), s.now}
	if s.trace != nil {
		s.note(k, "VIOLATION of %s: %s", predicate, s.violation.what)
	}
}

// noteVersion checks the version of a write after each of its events.
func (s *sim) noteVersion(a *simAttempt) {
	w := a.write.Snapshot()
	h := &w.Version.Head
	if !h.Exists() || compareIdentity(h, &a.known) == 0 {
		return
	}
	a.known = *h
	a.record = a.key.records[identityOf(h)]
	if a.named {
		s.noteNamed(a, w.Version)
		return
	}
	if w.Duplicate {
		switch {
		case a.record == nil:
			s.violate(a.key, "P2", "attempt %d follows a record to %s, which nobody issued", a.serial, s.name(h))
		case a.record.group != a.group:
			s.violate(a.key, "P8", "attempt %d follows a record to %s of another request", a.serial, s.name(h))
		}
		return
	}
	s.checkIssued(a)
}

func (s *sim) checkIssued(a *simAttempt) {
	k := a.key
	c := a.c
	h := &a.write.Snapshot().Version.Head
	if s.traced(k) {
		s.note(k, "attempt %d issued %s %s", a.serial, s.name(h), h.Clock)
	}
	if r := a.record; r != nil {
		s.violate(k, "P2", "attempt %d issued %s, as attempt %d had", a.serial, s.name(h), r.attempt)
		return
	}
	r := &record{version: *a.write.Snapshot().Version, request: a.op, group: a.group, attempt: a.serial}
	a.record = r
	a.records = append(a.records, r)
	k.records[identityOf(h)] = r
	k.changes[h.Change()] = &simChange{record: r, request: a.op}

	if h.Timestamp <= a.seen {
		s.violate(k, "P1", "attempt %d issued %s though it had seen %s", a.serial, s.name(h), s.when(a.seen))
	}
	if last := c.issued[k.index]; h.Timestamp <= last {
		s.violate(k, "P1", "%s issued %s after %s for the same key", c.id, s.name(h), s.when(last))
	}
	c.issued[k.index] = h.Timestamp
	// A timestamp from a broken clock may raise only the next timestamp of its
	// own key, unless the clock of a replica agreed with it.
	if h.Timestamp > c.highest+int64(coord.DefaultMaxClockOffset+time.Second) &&
		h.Timestamp > max(k.newest, s.agreed)+1 {
		s.violate(k, "trap 11",
			"attempt %d issued %s, far above both the clock of %s (at most %s) and the key's versions (at most %s)",
			a.serial, s.name(h), c.id, s.when(c.highest), s.when(k.newest))
	}
	k.newest = max(k.newest, h.Timestamp)
	if compareIdentity(h, &a.committed) > 0 {
		return
	}
	if a.level == coord.One {
		a.op.late = true
		r.follows = k.collected
	} else {
		s.violate(k, "P3", "attempt %d at %s issued %s, but before it began a quorum held %s",
			a.serial, a.level, s.name(h), s.name(&a.committed))
	}
}

// sending checks a version before it is sent, and returns its record.
func (s *sim) sending(a *simAttempt, p protocol.Phase, v *coord.Version, n *simReplica) *record {
	k := a.key
	r := a.record
	if a.reading || a.update != nil || r == nil || compareIdentity(&r.version.Head, &v.Head) != 0 {
		r = k.records[identityOf(&v.Head)]
	}
	if r == nil && p == protocol.PhasePropose {
		r = s.proposed(a, v)
	}
	switch {
	case r == nil:
		s.violate(k, "P9", "attempt %d sends %s to %s, which nobody issued for this key",
			a.serial, s.name(&v.Head), n.id)
		return &record{version: *v}
	case !sameContent(&r.version, v):
		s.violate(k, "P2", "attempt %d sends %s to %s with %s, but it was issued with %s",
			a.serial, s.name(&v.Head), n.id, describeContent(v), describeContent(&r.version))
	case !s.replicasAt(k, a.replicaPlan().Epoch).has(n) && mutant.Planted == mutant.None:
		s.violate(k, "P11", "attempt %d sends %s to %s, which is no replica of the key",
			a.serial, s.name(&v.Head), n.uuid)
	}
	if p == protocol.PhaseSend {
		if !a.sent.Exists() {
			a.sent = v.Head
		} else if compareIdentity(&a.sent, &v.Head) != 0 {
			s.violate(k, "trap 26", "attempt %d sends %s after it has sent %s",
				a.serial, s.name(&v.Head), s.name(&a.sent))
		}
	}
	return r
}

func sameContent(v, w *coord.Version) bool {
	return v.Tombstone == w.Tombstone && v.Expires == w.Expires && bytes.Equal(v.Value, w.Value) &&
		sameClock(&v.Head, w.Clock)
}

// sameClock reports whether a version has a clock. The attempts of a stamped put may give its version different ones.
func sameClock(h *coord.Head, clock coord.Clock) bool {
	return slices.Equal(h.Clock, clock) || h.Named().Ballot() == h.Ballot()
}

func describeContent(v *coord.Version) string {
	if v.Tombstone {
		return fmt.Sprintf("a tombstone %s", v.Clock)
	}
	return fmt.Sprintf("%.40q %s", v.Value, v.Clock)
}

// storing is called before a replica replaces what it holds.
func (s *sim) storing(n *simReplica, k *simKey, held *simHeld, v coord.Version, r *record) {
	switch {
	case compareIdentity(&v.Head, &held.version.Head) <= 0:
		s.violate(k, "P6", "%s replaces %s by %s", n.id, s.name(&held.version.Head), s.name(&v.Head))
	case k.collected != nil && compareIdentity(&v.Head, &k.collected.version.Head) < 0 && r.follows != k.collected &&
		s.natural(k).has(n):
		s.violate(k, "P6/P10", "%s stores %s, which %s had replaced before it was collected",
			n.uuid, s.name(&v.Head), s.name(&k.collected.version.Head))
	case r.first().forbidden:
		s.violate(k, "outcome", "%s stores %s, of which the client was told that it is not applied",
			n.id, s.name(&v.Head))
	case r.group != nil && r.group.applied != nil && r.group.applied != r.first():
		s.violate(k, "P8", "%s stores %s of a request that took effect as %s already",
			n.id, s.name(&v.Head), s.name(&r.group.applied.version.Head))
	}
	r.applied = true
	r.first().applied = true
	if r.group != nil {
		r.group.applied = r.first()
	}
}

// checkOwnInvariants fails the run if a check in the product has ended an attempt, which a client would just repeat.
func (s *sim) checkOwnInvariants(a *simAttempt, err error) {
	if errors.Is(err, coord.ErrInvariant) {
		s.violate(a.key, "invariant", "attempt %d: %v", a.serial, err)
	}
}

// checkResponse checks the result of an attempt.
func (s *sim) checkResponse(a *simAttempt) {
	k := a.key
	s.checkOwnInvariants(a, a.err())
	if a.reading {
		s.checkRead(a)
		return
	}
	result, err := a.writeResponse()
	if s.traced(k) {
		s.note(k, "attempt %d responds: %v", a.serial, cmp.Or(err, errors.New("ok")))
	}
	if err != nil {
		failure := (*coord.WriteError)(nil)
		if errors.As(err, &failure) {
			s.checkOutcome(a, failure.Outcome)
			if errors.Is(failure, coord.ErrIdempotencyConflict) && !a.group.mixed {
				s.violate(k, "P8", "attempt %d found a conflict, but the key was used for one request only", a.serial)
			}
		}
		return
	}
	s.figures.succeeded++
	r := a.record
	if r == nil {
		s.violate(k, "P2", "attempt %d responds with no version", a.serial)
		return
	}
	v := &r.version
	if v.Tombstone != (a.op.kind == requestDelete) || !bytes.Equal(v.Value, a.op.value) {
		s.violate(k, "P8", "attempt %d succeeds as %s, which has %s instead of %q",
			a.serial, s.name(&v.Head), describeContent(v), a.op.value)
	}
	s.checkHeld(a, &v.Head)
	if first := a.group.responded; (first != nil && first != r) || !sameClock(&v.Head, result.Clock) {
		s.violate(k, "P8", "attempt %d responds %s with %s, but the first response was another",
			a.serial, s.name(&v.Head), result.Clock)
	}
	a.group.responded = r
	if a.level != coord.One {
		s.raiseCommitted(k, &v.Head)
	}
}

// checkHeld checks P7: as many distinct replicas as the level requires, before
// and after the change in progress, hold at least the acknowledged version, or
// held it until they were allowed to drop it.
func (s *sim) checkHeld(a *simAttempt, h *coord.Head) {
	k := a.key
	epoch := a.replicaPlan().Epoch
	if epoch == 0 { // only the idempotency record says that it was done
		return
	}
	places := s.replicasAt(k, epoch)
	count := func(nodes []*simReplica) (n int) {
		for _, r := range nodes {
			if compareIdentity(&r.data[k.index].version.Head, h) >= 0 || r.dropped[k.index] >= h.Timestamp {
				n++
			}
		}
		return n
	}
	old := count(places.current)
	next := count(places.pending)
	needOld, needNext := places.needs(a.level)
	if a.write.Snapshot().FromRecord {
		return // an earlier attempt may have been acknowledged at another epoch
	}
	if old < needOld || next < needNext {
		s.violate(k, "P7", "attempt %d succeeds at %s, epoch %d, with %s, which %d of %d replicas hold, "+
			"of which it takes %d, and %d of %d after the change, of which it takes %d",
			a.serial, a.level, epoch, s.name(h), old, len(places.current), needOld, next, len(places.pending), needNext)
	}
}

// collected records that a replica drops a version which all replicas have held.
func (s *sim) collected(k *simKey, r *record) {
	if k.collected == nil || compareIdentity(&r.version.Head, &k.collected.version.Head) > 0 {
		k.collected = r
		if change := k.changes[r.version.Change()]; change != nil {
			k.last = change
		}
	}
}

// wasCollected reports whether all replicas may have dropped a version, or one
// that replaced it.
func (k *simKey) wasCollected(h *coord.Head) bool {
	return k.collected != nil && compareIdentity(h, &k.collected.version.Head) <= 0
}

// simNeed returns how many replicas a level needs, computed without the
// engine.
func simNeed(level coord.Level, rf int) int {
	switch level {
	case coord.One:
		return 1
	case coord.All:
		return rf
	}
	return rf/2 + 1
}

// checkOutcome checks the outcome that the engine reports for a failed write.
func (s *sim) checkOutcome(a *simAttempt, outcome coord.Outcome) {
	if outcome != coord.NotApplied {
		return
	}
	for _, r := range a.records {
		if r.applied {
			s.violate(a.key, "outcome", "attempt %d says it is not applied, but a replica has stored %s",
				a.serial, s.name(&r.version.Head))
		}
		r.forbidden = true
	}
}

func (s *sim) checkRead(a *simAttempt) {
	k := a.key
	r := a.read.Snapshot()
	result, err := a.read.Response()
	best := &r.Version.Head
	if s.traced(k) {
		s.note(k, "attempt %d responds: %s, %v", a.serial, s.name(best), err)
	}
	if err != nil && !errors.Is(err, coord.ErrKeyNotFound) {
		return
	}
	s.figures.succeeded++
	if best.Exists() {
		a.record = k.records[identityOf(best)]
		switch {
		case a.record == nil:
			s.violate(k, "P9", "attempt %d responds with %s, which nobody wrote to this key", a.serial, s.name(best))
		case best.Tombstone != a.record.version.Tombstone,
			(err == nil) == (best.Tombstone || best.Expired(r.Wall)),
			err == nil && !bytes.Equal(result.Value, a.record.version.Value):
			s.violate(k, "P9", "attempt %d responds %q, %v for %s, which was written with %s",
				a.serial, result.Value, err, s.name(best), describeContent(&a.record.version))
		}
	} else if err == nil {
		s.violate(k, "P9", "attempt %d responds %q for a key that does not exist", a.serial, result.Value)
	}
	if a.level == coord.One {
		return
	}
	a.op.learn(best.Change(), err == nil)
	if !best.Exists() && k.collected != nil {
		a.record = k.collected // it saw that nothing is left of it
		if k.wasCollected(&a.committed) {
			return
		}
	}
	if compareIdentity(best, &a.committed) < 0 {
		s.violate(k, "P3/P4/P10", "attempt %d at %s read %s, but before it began a client knew of %s",
			a.serial, a.level, s.name(best), s.name(&a.committed))
	}
	if best.Exists() {
		s.checkChosen(a, best)
	}
	s.raiseCommitted(k, best)
}

// acceptance is a replica's word to a read that it has accepted a version.
type acceptance struct {
	replica *simReplica
	version identity
}

// noteAcceptances records what a successful call tells a read: the version held, and the version acknowledged.
func (a *simAttempt) noteAcceptances(call *simCall) {
	a.acceptances = append(a.acceptances, acceptance{call.n, identityOf(&call.held.Head)})
	if call.kind == coord.CallApply {
		a.acceptances = append(a.acceptances, acceptance{call.n, identityOf(&call.version.Head)})
	}
}

// checkChosen checks P12: a read has heard from a quorum, before and after the change in progress, that it has accepted
// the very version that the read returns. A replica that only holds a higher version may let a conditional change pass
// over it. Histories alone rarely show that, because several further messages must then be lost or late.
func (s *sim) checkChosen(a *simAttempt, h *coord.Head) {
	places := s.replicasAt(a.key, a.replicaPlan().Epoch)
	count := func(nodes []*simReplica) (n int) {
		for _, replica := range nodes {
			if slices.Contains(a.acceptances, acceptance{replica, identityOf(h)}) {
				n++
			}
		}
		return n
	}
	old := count(places.current)
	next := count(places.pending)
	if needOld, needNext := places.needs(coord.Quorum); old < needOld || next < needNext {
		s.violate(a.key, "P12", "attempt %d read %s, accepted by %d of %d replicas, and %d of %d after the change",
			a.serial, s.name(h), old, len(places.current), next, len(places.pending))
	}
}

func (s *sim) raiseCommitted(k *simKey, h *coord.Head) {
	if compareIdentity(h, &k.committed) > 0 {
		k.committed = *h
	}
}
