package sim

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/ring"
)

// TestTransactions runs the simulation with transactions in every seed, and with faults that are aimed at their rounds.
func TestTransactions(t *testing.T) {
	chunk := runChunk(cmp.Or(*simSeed, 1), cmp.Or(*simSeed, *simRuns, 40), transactions)
	for _, f := range chunk.failures[:min(len(chunk.failures), 3)] {
		t.Error(f.report("transactions"))
	}
	t.Log(chunk)
	if chunk.seeds >= 40 {
		chunk.figures.rounds.checkAllOccurred(t, roundFetched) // That is rare outside TestLargeValues.
	}
}

// TestLargeValues runs the simulation with transactions whose keys often get values that no round carries.
func TestLargeValues(t *testing.T) {
	chunk := runChunk(cmp.Or(*simSeed, 1), cmp.Or(*simSeed, *simRuns, 20), largeValues)
	for _, f := range chunk.failures[:min(len(chunk.failures), 3)] {
		t.Error(f.report("largeValues"))
	}
	t.Log(chunk)
	if chunk.seeds >= 20 && chunk.figures.rounds[roundFetched] == 0 {
		t.Error("no recovery has fetched a value")
	}
}

// largeValues strands transactions beside large values, many of which reach only a minority.
func largeValues(w *swarm, d dice) {
	transactions(w, d)
	w.large = d.pick(0.1, 0.3, 0.6)
	if d.chance(0.5) {
		w.enable(faultPartialWrite, d)
	}
}

func transactions(w *swarm, d dice) {
	w.enableTransactions(d)
	w.transactions = d.pick(0.4, 0.8)
	w.strands = d.pick(0.05, 0.2, 0.4)
}

// enableTransactions raises the cluster version, and lets clients commit transactions in multi-key rounds.
func (w *swarm) enableTransactions(d dice) {
	w.transactions = d.pick(0.1, 0.4, 0.8)
	w.onlyRead = d.pick(0, 0.3, 0.6)
	w.strands = d.pick(0, 0.02, 0.2)
	w.stragglers = d.pick(0, 0.5)
	w.large = d.pick(0, 0, 0.1)
	w.locks = d.pick(0, 0, 0.1)
	w.sweep = time.Duration(d.pick(0, 50, 500)) * time.Millisecond
	if d.chance(0.3) {
		w.ttls = d.pick(0.3, 1)
		w.longestTTL = d.spread(20*time.Millisecond, time.Second)
	}

	for i := range w.tenants {
		w.tenants[i] = int(d.pick(1, 3, 3, 3, 3, 5, 5))
		w.nodes = max(w.nodes, w.tenants[i])
	}
	w.keys = max(w.keys, 2*len(w.tenants))
}

// enableMutes lets nodes report a version and then fall silent, so that reads must go on without that version. It
// also provides what such a read may find instead: stranded transactions, beside writes that have reached one replica.
func (w *swarm) enableMutes(d dice) {
	w.mutes = d.pick(0.01, 0.05)
	w.timeout = max(w.timeout, 2*protocol.RequestStragglerWait) // A read waits that long for a silent node.
	w.strands = max(w.strands, 0.2)
	w.deletes = d.pick(0.2, 0.5)
	w.enable(faultPartialWrite, d)
}

// nameBeside returns an unused name for a key that has the replicas of another key at the first epoch.
func (s *sim) nameBeside(other *simKey) string {
	e := s.epochs[0]
	replicasOf := func(name string) []uint32 {
		token := ring.Partitioner{Tenant: other.tenant}.Token(name)
		return slices.Sorted(slices.Values(e.ring.Replicas(nil, token, e.factors[other.tenantIndex])))
	}
	want := replicasOf(other.key)
	for i := 0; ; i++ {
		name := "k" + strconv.Itoa(len(s.keys)) + "." + strconv.Itoa(i)
		if slices.Equal(replicasOf(name), want) {
			return name
		}
	}
}

// roundEvent is something that a run with transactions counts, to show that it has reached the rare paths.
type roundEvent int

const (
	roundCommitted        roundEvent = iota // A transaction has committed in one round.
	roundUnchanged                          // It has taken place without a change.
	roundRefused                            // It has ended before a proposal.
	roundCommittedLate                      // Its own recovery has found it committed.
	roundLost                               // Its own recovery has found it lost.
	roundStranded                           // A proposal was kept from some replicas.
	roundCompleted                          // A recovery has completed a transaction.
	roundOverruled                          // A recovery has overruled one that was proposed.
	roundWidened                            // A recovery has begun again with more keys.
	roundNothingToPropose                   // A recovery has found that no key needs a proposal.
	roundFetched                            // A recovery has asked for a large value.
	roundPromiseReturned                    // A crash has brought back a promise that had ended.
	roundPromiseVoided                      // A migration has ended a promise.
	roundDrained                            // A migration has begun after a draining epoch.
	roundEvents
)

func (e roundEvent) String() string {
	return [roundEvents]string{
		"committed", "unchanged", "refused", "committed_late", "lost", "stranded", "completed", "overruled", "widened",
		"nothing_to_propose", "fetched", "promise_returned", "promise_voided", "drained",
	}[e]
}

type roundCounts [roundEvents]int64

func (c *roundCounts) add(x *roundCounts) {
	for e := range c {
		c[e] += x[e]
	}
}

func (c *roundCounts) String() string {
	var words []string
	for e := range roundEvents {
		words = append(words, fmt.Sprintf("%s=%d", e, c[e]))
	}
	return strings.Join(words, " ")
}

func (c *roundCounts) checkAllOccurred(t *testing.T, except ...roundEvent) {
	t.Helper()
	for e := range roundEvents {
		if c[e] == 0 && !slices.Contains(except, e) {
			t.Errorf("no run had a multi-key round with the event %q", e)
		}
	}
}

// recoveryTime is how long promises may hold up a key, or remain at all, once the faults have ended.
const recoveryTime = 5 * time.Second

// checkRecovered checks that the promises which the faults have left hold up no key for long, and then disappear.
func (s *sim) checkRecovered() {
	// In the other runs, the sweep meets all that is left.
	if s.swarm.sweep == 0 {
		for _, k := range s.keys {
			if slices.ContainsFunc(s.natural(k).current, func(n *simReplica) bool { return n.hasPromise(k) }) {
				s.checkUsable(k)
			}
		}
	}

	hasPromises := func(n *simReplica) bool { return n.up && n.multiKey.Len() > 0 }
	limit := s.now.Add(recoveryTime)
	for s.violation == nil && slices.ContainsFunc(s.nodes, hasPromises) {
		if s.now > limit {
			n := s.nodes[slices.IndexFunc(s.nodes, hasPromises)]
			s.violate(nil, "liveness", "%s still has %d promises after %v", n.uuid, n.multiKey.Len(), recoveryTime)
		}
		for _, n := range s.nodes {
			s.sweep(n)
		}
		s.runFor(100 * time.Millisecond)
	}
	s.settleAll()
}

func (n *simReplica) hasPromise(k *simKey) bool {
	state, _, _ := n.multiKey.State(&k.position, &n.data[k.index].version.Head, n.elapsed)
	return state != coord.NoPromise
}

// checkUsable reads a key and then writes it, each until it succeeds.
func (s *sim) checkUsable(k *simKey) {
	limit := s.now.Add(recoveryTime)
	c := s.coordinators[k.index%len(s.coordinators)]
	for _, kind := range []requestKind{requestGet, requestPut} {
		for s.violation == nil {
			r := s.newOwnRequest(k, kind)
			r.attempt(c, r.level)
			for s.violation == nil && !r.ended && s.step() {
			}
			if s.now > limit {
				s.violate(k, "liveness", "promises hold up the key for more than %v: %v", recoveryTime, r.err)
			}
			if r.ok {
				break
			}
			s.runFor(10 * time.Millisecond)
		}
	}
}

// newOwnRequest returns a request of the simulator's own at quorum, which begins now.
func (s *sim) newOwnRequest(k *simKey, kind requestKind) *simRequest {
	r := s.newRequest(k, nil)
	r.kind = kind
	r.level = coord.Quorum
	if kind != requestGet {
		r.value = []byte("#" + strconv.Itoa(r.id))
	}
	s.tick++
	r.called = s.tick
	return r
}

func (s *sim) runFor(d time.Duration) {
	over := false
	s.after(d, func() { over = true })
	for s.violation == nil && !over && s.step() {
	}
}
