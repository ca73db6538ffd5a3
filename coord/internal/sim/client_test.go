package sim

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

type requestKind uint8

const (
	requestPut requestKind = iota
	requestDelete
	requestGet
	// Conditional requests:
	requestCreate  // if the key has no value
	requestReplace // if the key has a version that some client has seen
	requestUpdate  // whatever the value is
	requestRemove  // if the key has a value
	requestLease   // the key is a lease: acquire or renew it
	requestRelease // the key is a lease: release it
	// Multi-key rounds:
	requestCheck   // a transaction only reads the key
	requestRecover // the simulator's own recovery
)

// simRequest is something that a client wants done once: one write, delete or
// read. It may take several attempts.
type simRequest struct {
	s              *sim
	id             int
	client         *simClient // nil for the simulator's own requests
	key            *simKey
	kind           requestKind
	level          coord.Level
	value          []byte
	idempotencyKey string
	fingerprint    coord.Fingerprint
	group          *effect
	ttl            time.Duration
	mode           protocol.ReadMode // for the simulator's own reads
	done           func(error)       // receives the result of a background read

	expected  coord.ChangeID            // for requestReplace
	updates   []*protocol.UpdateRequest // for the simulator's own updates
	token     int64                     // for requestRelease; for requestLease, the highest that was known
	asked     protocol.Instant          // for requestLease: when the client began to count
	locking   bool                      // it locks the key, or unlocks it
	changed   bool                      // the condition held
	based     *simChange                // whose value the function was given; nil: none
	responded bool                      // an attempt has succeeded
	forbidden bool                      // the client was told that it is not applied

	called   int64 // in ticks, like all times in histories
	returned int64
	attempts int // number of attempts made
	running  int // number of attempts in progress
	ok       bool
	inDoubt  bool // an attempt may have taken effect
	ended    bool // the client has its result
	err      error
	late     bool    // a write at level one that missed a version acknowledged before
	saw      *record // the version that a read returned, or nil
	observed int64   // when the first quorum read that returned it ended; 0: none

	put  *simPut  // put is nil unless the request has a stamp.
	step *putStep // step is nil unless the request is a part of a stamped one.
	then func()   // then runs after the end of a step.

	// The following fields are for a request that is one key's part of a transaction.
	transaction *simTransaction
	found       coord.State
	foundAt     int64 // the tick at which the function ran
	proposal    *record
}

func (r *simRequest) String() string {
	what := "read"
	switch r.kind {
	case requestPut:
		what = fmt.Sprintf("put %.20s", r.value)
	case requestDelete:
		what = fmt.Sprintf("delete #%d", r.id)
	case requestGet:
	default:
		names := [...]string{"create", "replace", "update", "remove", "lease", "release", "check", "recover"}
		what = fmt.Sprintf("%s #%d", names[r.kind-requestCreate], r.id)
	}
	if r.transaction != nil {
		what += fmt.Sprintf(" in a transaction on %d keys", len(r.transaction.parts))
	}
	if r.idempotencyKey != "" {
		what += " id=" + r.idempotencyKey
	}
	return fmt.Sprintf("%s %s at %s", r.key.name, what, r.level)
}

// attempt sends the request to a coordinator. Retries call it again.
func (r *simRequest) attempt(c *simCoordinator, level coord.Level) {
	s := r.s
	r.attempts++
	r.running++
	s.asked++
	if !c.up {
		r.attemptFailed(coord.NotApplied, false)
		return
	}
	if c.pausedUntil > s.now {
		process := c.process
		s.at(c.pausedUntil, func() {
			if c.process != process || !c.up {
				r.cutOff()
				return
			}
			r.arrive(c, level, s.now)
		})
		return
	}
	r.arrive(c, level, s.now)
}

func (r *simRequest) arrive(c *simCoordinator, level coord.Level, sent protocol.Instant) {
	s := r.s
	if r.forgotten() {
		r.cutOff()
		return
	}
	if !c.ready(r.key) {
		// The coordinator must first load the tenant or a newer ring.
		c.parked = append(c.parked, r)
		c.load(r.key.tenantIndex, func(err error) {
			at := slices.Index(c.parked, r)
			c.parked = slices.Delete(c.parked, at, at+1)
			if err != nil || s.now > sent.Add(s.swarm.timeout) {
				r.err = errSimMetadata
				r.attemptFailed(coord.NotApplied, false)
				return
			}
			r.arrive(c, level, sent)
		})
		return
	}
	if r.kind >= requestCreate {
		c.beginUpdate(r)
		return
	}
	if r.namesVersion(c) {
		level = max(level, coord.Quorum)
		if taken := r.put.arrive(c); taken {
			return
		}
	}
	a, gen := s.begin(c, r, level)
	if s.strikes(faultClientGone) {
		s.at(s.now.Add(s.spread(100*time.Microsecond, s.swarm.timeout)), func() {
			if a.gen == gen {
				a.abandon()
			}
		})
	}
}

// forgotten reports whether the store has forgotten the request's idempotency
// key, or soon will. The client may not repeat the request any more.
func (r *simRequest) forgotten() bool {
	s := r.s
	return r.idempotencyKey != "" && s.now.Add(s.swarm.timeout) > r.group.since.Add(s.records.ttl)
}

// attemptEnded processes the response of an attempt.
func (r *simRequest) attemptEnded(a *simAttempt) {
	if a.reading {
		if a.err() != nil && !errors.Is(a.err(), coord.ErrKeyNotFound) {
			r.err = a.err()
			r.attemptFailed(coord.NotApplied, false)
			return
		}
		r.saw = a.record
		r.attemptOK()
		return
	}
	if r.put != nil {
		if goesOn := r.put.wrote(a.c, a.err()); goesOn {
			return
		}
	}
	if a.err() == nil {
		r.attemptOK()
		return
	}
	r.err = a.err()
	failure := (*coord.WriteError)(nil)
	if !errors.As(a.err(), &failure) {
		r.s.violate(r.key, "engine", "a failed write has no outcome: %v", a.err())
		return
	}
	r.attemptFailed(failure.Outcome, errors.Is(failure, coord.ErrIdempotencyConflict))
}

func (r *simRequest) attemptOK() {
	r.running--
	if !r.ended { // otherwise it stays in doubt, because the client did not see this success
		r.ok = true
		r.end()
	}
}

// cutOff ends an attempt whose result the client never learns.
func (r *simRequest) cutOff() {
	if r.transaction != nil {
		r.transaction.cutOff()
		return
	}
	r.attemptFailed(coord.InDoubt, false)
}

func (r *simRequest) attemptFailed(outcome coord.Outcome, final bool) {
	s := r.s
	r.running--
	r.inDoubt = r.inDoubt || outcome == coord.InDoubt
	if s.traced(r.key) {
		s.note(r.key, "request #%d: an attempt ended %s", r.id, outcome)
	}
	if r.ended || r.client == nil {
		if r.running == 0 {
			r.ended = true
			r.goOn()
		}
		return
	}
	if r.idempotencyKey != "" && !final && r.attempts < maxSimAttempts && s.chance(s.swarm.retry) {
		s.after(s.spread(time.Millisecond, 500*time.Millisecond), func() {
			if !r.ended {
				r.attempt(r.client.coordinator(), r.level)
			}
		})
		return
	}
	if r.running == 0 {
		r.end()
	}
}

// goOn continues the stamped request of which r is a step, once.
func (r *simRequest) goOn() {
	if r.then != nil {
		r.s.after(0, r.then)
		r.then = nil
	}
}

// maxSimAttempts is the maximum number of attempts at one request.
const maxSimAttempts = 5

// end passes the request's result to the client.
func (r *simRequest) end() {
	r.s.tick++
	r.returned = r.s.tick
	r.ended = true
	if r.ok {
		r.s.observe(r)
	}
	if r.s.traced(r.key) {
		r.s.note(r.key, "request #%d ended: %s", r.id, r.result())
	}
	if r.client != nil {
		r.client.next(r)
	}
	r.goOn()
}

func (r *simRequest) result() string {
	switch {
	case !r.ok && r.inDoubt && r.kind != requestGet:
		return "in doubt"
	case !r.ok:
		return "failed"
	case r.kind == requestGet && r.saw == nil:
		return "ok, saw nothing"
	case r.kind == requestGet:
		return "ok, saw " + r.s.name(&r.saw.version.Head)
	}
	return "ok"
}

// simClient makes one request after another.
type simClient struct {
	s        *sim
	id       int
	at       *simCoordinator // where it sends its requests, if it is sticky
	failures int             // since its last success
	recent   []*simRequest   // with idempotency keys
}

// coordinator chooses the coordinator for the next attempt.
func (c *simClient) coordinator() *simCoordinator {
	s := c.s
	if s.swarm.sticky && c.at != nil && c.at.up && c.failures == 0 {
		return c.at
	}
	c.at = s.coordinators[s.IntN(len(s.coordinators))]
	for range s.coordinators {
		if c.at.up {
			break
		}
		c.at = s.coordinators[(c.at.index+1)%len(s.coordinators)]
	}
	return c.at
}

// next makes the next request after one that has ended, or the first if last
// is nil.
func (c *simClient) next(last *simRequest) {
	s := c.s
	pause := s.upTo(s.swarm.think)
	if last != nil {
		if last.ok {
			c.failures = 0
		} else {
			c.failures = min(c.failures+1, 8)
		}
		pause += time.Duration(c.failures) * 10 * time.Millisecond
	}
	s.after(pause, c.request)
}

// request makes a new request.
func (c *simClient) request() {
	s := c.s
	if s.asked >= s.swarm.operations || len(s.requests) >= maxSimRequests-requestsAfterwards {
		s.idle++
		return
	}
	at := c.coordinator()
	if !at.up {
		s.after(s.spread(time.Millisecond, 20*time.Millisecond), c.request)
		return
	}
	if len(c.recent) > 0 && s.chance(s.swarm.idempotent*s.swarm.replay) {
		c.replay(at)
		return
	}
	k := s.keys[s.IntN(len(s.keys))]
	if s.chance(s.swarm.transactions) && c.transact(at, k) {
		return
	}
	r := s.newRequest(k, c)
	r.level = s.level()
	switch {
	case s.chance(s.swarm.reads):
		r.kind = requestGet
	case s.chance(s.swarm.deletes):
		r.kind = requestDelete
	default:
		r.kind = requestPut
	}
	switch {
	case k.leased && r.kind != requestGet:
		c.prepareLease(r)
	case k.leased:
	case s.chance(s.swarm.updates):
		c.prepareUpdate(r)
	case r.kind != requestGet:
		c.prepareWrite(r, at)
	}
	s.tick++
	r.called = s.tick
	r.attempt(at, r.level)
	if r.idempotencyKey != "" && s.chance(s.swarm.impatient) {
		for range 1 + s.IntN(3) {
			s.after(s.spread(time.Microsecond, 20*time.Millisecond), func() {
				if !r.ended {
					r.attempt(s.coordinators[s.IntN(len(s.coordinators))], r.level)
				}
			})
		}
	}
}

func (c *simClient) prepareWrite(r *simRequest, at *simCoordinator) {
	s := c.s
	if r.kind == requestPut {
		r.value = append(strconv.AppendInt(append(r.value, '#'), int64(r.id), 10), "="+r.key.name...)
		if s.chance(s.swarm.large) {
			r.value = append(r.value, make([]byte, coord.ShortValueBytes)...)
		}
	}
	if s.swarm.ttls > 0 && r.kind == requestPut && s.chance(s.swarm.ttls) {
		r.ttl = s.ttl()
	}
	if !s.chance(s.swarm.idempotent) {
		return
	}
	if len(c.recent) > 0 && r.kind == requestPut && s.swarm.stamps == 0 && s.chance(s.swarm.reuse) {
		other := c.recent[s.IntN(len(c.recent))]
		r.key = other.key
		r.idempotencyKey = other.idempotencyKey
		r.group = other.group
		r.group.mixed = true
	} else {
		r.idempotencyKey = "k" + strconv.Itoa(r.id)
		r.group = &effect{since: s.now}
	}
	if s.chance(s.swarm.stamps) {
		r.stamp(at)
	}
	if len(c.recent) < 8 {
		c.recent = append(c.recent, r)
	} else {
		c.recent[s.IntN(len(c.recent))] = r
	}
}

// replay repeats an old request with an idempotency key, possibly at another
// level. If the request had failed, it may take effect now.
func (c *simClient) replay(at *simCoordinator) {
	s := c.s
	r := c.recent[s.IntN(len(c.recent))]
	if r.forgotten() {
		s.after(s.upTo(s.swarm.think), c.request)
		c.recent = slices.DeleteFunc(c.recent, (*simRequest).forgotten)
		return
	}
	if !r.ok {
		r.inDoubt = true
	}
	r.attempt(at, s.level())
	s.after(s.upTo(s.swarm.think), c.request)
}

func (s *sim) level() coord.Level { return coord.Level(s.weighted(s.swarm.levels[:])) }
