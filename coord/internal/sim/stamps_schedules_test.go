package sim

import (
	"slices"
	"strconv"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/topology"
)

// In these schedules, a plain write replaces a stamped put of x, so that a retry depends on the question. The first
// coordinator makes the first attempt, the second one the retries, and the third one serves the other clients.
// The seed chooses whether a put's transaction is a round or takes locks.

// startPut begins a stamped put, and runs for a step.
func (s *schedule) startPut(k *simKey) *simPut {
	c := s.coordinators[0]
	r := s.newOwnRequest(k, requestPut)
	r.idempotencyKey = "k" + strconv.Itoa(r.id)
	r.group = &effect{since: s.now}
	r.stampAt(c.wall())
	r.attempt(c, r.level)
	s.runFor(scheduleStep)
	return r.put
}

// strandPut begins a stamped put whose version reaches only a.
func (s *schedule) strandPut() *simPut {
	s.holds = func(call *simCall) bool {
		return call.c == s.coordinators[0] && call.kind == coord.CallApply && call.n != s.a
	}
	return s.startPut(s.x)
}

// alsoHold makes further calls wait.
func (s *schedule) alsoHold(further func(*simCall) bool) {
	before := s.holds
	s.holds = func(call *simCall) bool { return before(call) || further(call) }
}

// replace writes x plainly, above all stamps so far.
func (s *schedule) replace() {
	r := s.start(s.coordinators[2], s.x, requestPut, 0)
	s.expect(r.ok, "a plain write replaces the put")
}

// retry makes a further attempt of a put, and leaves it the time for a question and two transactions.
func (s *schedule) retry(p *simPut) {
	p.attempt(s.coordinators[1], p.level)
	s.runFor(10 * scheduleStep)
}

// retryWithout is retry while a replica seems down.
func (s *schedule) retryWithout(p *simPut, n *simReplica) {
	s.hide(n, s.now.Add(10*scheduleStep))
	s.retry(p)
}

// versionAfterNo lets the named version reach c after b and c have said no, and before the transaction runs again.
// Only the question has given c a promise.
func versionAfterNo(s *schedule) {
	p := s.strandPut()
	s.replace()
	asked := false
	s.alsoHold(func(call *simCall) bool {
		if call.asks.Exists() {
			asked = true
			return call.n == s.a
		}
		return call.c == s.coordinators[1] && (asked || call.n == s.c)
	})
	s.retry(p)
	s.expect(p.deciding != nil && p.deciding.step.answer == coord.FateLost, "the answer is no")
	s.deliverOf(s.coordinators[0], s.c)
}

// yesFromMinority lets one retry ask the only replica that has admitted the version, and a later retry the others.
func yesFromMinority(s *schedule) {
	p := s.strandPut()
	s.replace()
	s.retryWithout(p, s.c)
	s.expect(p.acknowledged, "the answer is yes")
	s.retryWithout(p, s.a)
}

// versionInRecovery asks two replicas that have received the put only from the recovery of a multi-key round.
func versionInRecovery(s *schedule) {
	p := s.strandPut()
	other := s.coordinators[2]
	other.recover(s.x, []coord.RoundKey{s.x.roundKey()})
	s.runFor(5 * scheduleStep)
	s.start(other, s.x, requestGet, 0)
	s.expect(p.observed != 0, "a read sees the put")
	s.replace()
	s.retryWithout(p, s.a)
}

// retryAfter returns the script that repeats an acknowledged put after all replicas have forgotten its version.
func retryAfter(forget func(*schedule)) func(*schedule) {
	return func(s *schedule) {
		p := s.startPut(s.x)
		s.expect(p.acknowledged, "the put succeeds")
		s.replace()
		forget(s)
		s.retry(p)
		s.expect(len(p.transactions) > 0, "the retry runs a transaction")
	}
}

func restartAll(s *schedule) {
	for _, n := range s.nodes {
		n.crash()
		n.start()
	}
}

// evictAll lets two later puts evict the version. A simulated stamp outlives that, as a real one does if the replicas
// admit very many versions, or if the clocks are set back.
func evictAll(s *schedule) {
	for range 2 {
		s.runFor(coord.StampLife + time.Second)
		s.startPut(s.y)
	}
}

func replaceAllDisks(s *schedule) {
	for _, n := range slices.Clone(s.nodes) {
		s.loseMember(n, false)
		s.finishChange()
	}
}

// retryAfterUpgrade repeats a put that has a record through a coordinator that knows of the upgrade.
func retryAfterUpgrade(s *schedule) {
	first := s.coordinators[0]
	first.beforeUpgrade = true
	next := topology.NextVersion(&s.metadata.topology)
	next.NamedFrom = coord.FirstStampAfter(first.wall(), 0)
	s.setTopology(next, nil)
	s.coordinators[1].applyTopology(next)

	p := s.startPut(s.x)
	s.runFor(scheduleStep)
	s.expect(p.acknowledged, "the put succeeds")
	s.replace()
	s.retry(p)
}
