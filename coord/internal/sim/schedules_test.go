package sim

import (
	"slices"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// schedules lead a run into an order of messages that random faults hardly ever reach. The oracle judges as usual.
var schedules = map[string]func(*swarm, dice){
	"releaseBeforeAccept":   scripted(releaseBeforeAccept),
	"expiryBesideRound":     scripted(expiryBesideRound),
	"expiryBesideUpdate":    scripted(expiryBesideUpdate),
	"olderWriteAroundRound": scripted(olderWriteAroundRound),

	"versionAfterNo":      scripted(versionAfterNo),
	"yesFromMinority":     scripted(yesFromMinority),
	"versionInRecovery":   scripted(versionInRecovery),
	"retryAfterRestarts":  scripted(retryAfter(restartAll)),
	"retryAfterEviction":  scripted(retryAfter(evictAll)),
	"retryAfterMigration": scripted(retryAfter(replaceAllDisks)),
	"retryAfterUpgrade":   scripted(retryAfterUpgrade),
}

func TestSchedules(t *testing.T) {
	for name, direct := range schedules {
		t.Run(name, func(t *testing.T) {
			for _, failure := range runChunk(1, 3, direct).failures {
				t.Error(failure.report(name))
			}
		})
	}
}

// schedule is a cluster without random faults and requests, in which the keys x and y have the replicas a, b and c.
// Each of three coordinators is cut off from some replicas as the script says.
type schedule struct {
	*sim
	x, y    *simKey
	a, b, c *simReplica
	holds   func(*simCall) bool // holds chooses the calls that wait for deliver, unless it is nil.
	held    []*simCall
}

// scripted returns the direction that runs a script.
func scripted(script func(*schedule)) func(*swarm, dice) {
	return func(w *swarm, _ dice) {
		*w = swarm{
			coordinators: 3, nodes: 3, tenants: []int{3}, keys: 2, transactions: 1, timeout: 4 * time.Second,
			latency: [2]time.Duration{time.Millisecond, 100 * time.Microsecond}, sync: w.sync,
			messageLifetime: coord.MessageLifetime, hintLifetime: coord.DefaultHintLifetime,
			recordLifetime: coord.DefaultIdempotencyTTL,
		}
		w.sync[1] = 100 * time.Microsecond
		w.script = func(s *sim) {
			s.schedule = &schedule{sim: s, x: s.keys[0], y: s.keys[1], a: s.nodes[0], b: s.nodes[1], c: s.nodes[2]}
			script(s.schedule)
			s.schedule.holds = nil
			s.schedule.deliver(s.nodes...)
			s.settleAll()
		}
	}
}

// intercepts reports whether a call that departs has to wait.
func (s *schedule) intercepts(call *simCall) bool {
	if s == nil || s.holds == nil || !s.holds(call) {
		return false
	}
	s.held = append(s.held, call)
	return true
}

// deliver lets the calls that wait for some replicas arrive, and runs until all that follows at once has happened.
func (s *schedule) deliver(to ...*simReplica) { s.deliverOf(nil, to...) }

// deliverOf is deliver for the calls of one coordinator, or of all if from is nil.
func (s *schedule) deliverOf(from *simCoordinator, to ...*simReplica) {
	s.held = slices.DeleteFunc(s.held, func(call *simCall) bool {
		arrives := slices.Contains(to, call.n) && (from == nil || call.c == from)
		if arrives {
			s.plan(s.now, call)
		}
		return arrives
	})
	s.runFor(scheduleStep)
}

// scheduleStep is the time for a few round trips.
const scheduleStep = 10 * time.Millisecond

// start begins a request at quorum through a coordinator, and runs for a step.
func (s *schedule) start(c *simCoordinator, k *simKey, kind requestKind, ttl time.Duration) *simRequest {
	r := s.newOwnRequest(k, kind)
	r.ttl = ttl
	r.attempt(c, r.level)
	s.runFor(scheduleStep)
	return r
}

// transact begins a transaction that writes x and y, and runs for a step.
func (s *schedule) transact(c *simCoordinator) *simTransaction {
	t := s.newTransaction(nil, []*simKey{s.x, s.y})
	t.begin(c)
	s.runFor(scheduleStep)
	return t
}

// expect fails the run if the script has not reached the situation that it is about.
func (s *schedule) expect(reached bool, what string) {
	if !reached {
		s.violate(nil, "schedule", "expected that %s", what)
	}
}

const scheduleTTL = 100 * time.Millisecond

// extendSlowly lets x expire while a transaction that has found it live proposes to keep it. The transaction has the
// promises of a and b, and its accepts wait. So do the calls of the third coordinator, except those to c.
func (s *schedule) extendSlowly() *simTransaction {
	owner, slow := s.coordinators[0], s.coordinators[2]
	s.start(owner, s.x, requestPut, scheduleTTL)
	s.holds = func(call *simCall) bool {
		if call.c == slow {
			return call.n != s.c
		}
		return call.kind == coord.CallAcceptKeys || (call.kind == coord.CallPrepareKeys && call.n == s.c)
	}
	t := s.transact(owner)
	s.runFor(scheduleTTL)
	s.expect(t.open() && t.parts[0].found.Exists, "the transaction has found the value live")
	return t
}

// expiryBesideRound reads an expired value from a replica that has only promised, and from one that was not asked.
func expiryBesideRound(s *schedule) {
	t := s.extendSlowly()
	reader := s.coordinators[2]
	s.start(reader, s.x, requestGet, 0)
	s.deliverOf(reader, s.b)
	s.deliverOf(s.coordinators[0], s.nodes...)
	s.expect(t.applied, "the transaction commits")
}

// releaseBeforeAccept reads an expired value from c before a transaction commits on a and c, and from b afterwards.
// That replica has the release, but not the accept.
func releaseBeforeAccept(s *schedule) {
	t := s.extendSlowly()
	reader := s.coordinators[2]
	s.start(reader, s.x, requestGet, 0)
	s.deliverOf(s.coordinators[0], s.a, s.c)
	s.expect(t.applied && !s.b.hasPromise(s.x), "the transaction commits, and b has the release")
	s.deliverOf(reader, s.b)
}

// expiryBesideUpdate lets a transaction find a value expired, while an update that keeps it has reached only c.
func expiryBesideUpdate(s *schedule) {
	updater, owner := s.coordinators[0], s.coordinators[1]
	s.start(updater, s.x, requestPut, scheduleTTL)
	s.holds = func(call *simCall) bool {
		if call.c == owner {
			return call.n == s.c
		}
		return call.c == updater && call.kind == coord.CallApply && call.n != s.c
	}
	s.start(updater, s.x, requestUpdate, 0)
	updater.crash()
	s.runFor(2 * scheduleTTL)

	t := s.newTransaction(nil, []*simKey{s.x, s.y})
	t.parts[0].kind = requestCheck
	t.begin(owner)
	s.runFor(5 * scheduleStep)
	s.expect(t.ended, "the transaction ends")
	s.hide(s.a, s.now.Add(time.Second))
	s.start(s.coordinators[2], s.x, requestGet, 0)
}

// olderWriteAroundRound lets a write reach c before a transaction with a higher ballot, and b after its release.
// The transaction has the promises of a and b, and commits on a and c.
func olderWriteAroundRound(s *schedule) {
	writer, owner := s.coordinators[0], s.coordinators[1]
	s.holds = func(call *simCall) bool {
		if call.c == writer {
			return call.kind == coord.CallApply && call.n != s.c
		}
		if call.kind == coord.CallPrepareKeys {
			return call.n == s.c
		}
		return call.kind == coord.CallAcceptKeys && call.n == s.b
	}
	s.start(writer, s.x, requestPut, 0)
	t := s.transact(owner)
	s.runFor(5 * scheduleStep)
	s.expect(t.applied && !s.b.hasPromise(s.x), "the transaction commits, and b has the release")
	s.deliverOf(writer, s.b)
	s.start(s.coordinators[2], s.x, requestGet, 0)
}
