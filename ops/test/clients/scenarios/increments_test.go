//go:build ci || soak

package scenarios

import (
	"flag"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
)

var increments = flag.Int("scenarios.increments", defaultIncrements,
	"how many increments of each client must succeed under faults")

const (
	// incrementsPerRound is how many increments of each client share one round of all faults.
	incrementsPerRound = 1000
	// counters is how many keys the workers of a client share. With fewer keys, a run mostly waits out contention.
	counters = 16
	// tokenLifetime is shorter than a round, so tokens expire during the other faults.
	tokenLifetime = 8 * time.Second
)

// nemesis causes faults while all clients increment their counters.
type nemesis struct {
	*group
	t *testing.T
	// inFlight is locked for reading during each increment.
	inFlight sync.RWMutex
	// share is how many increments of each client succeed during a fault, and again after the fault.
	share int
	// tallies has an entry for each session.
	tallies map[*session]*tally
}

type tally struct{ lost, limited, overQuota, abandoned atomic.Int64 }

// Each client increments its counters while the faults strike in turn.
// A fast client makes more increments than asked for.
func incrementsUnderFaults(t *testing.T, g *group) {
	faults := []func(*nemesis, int){
		(*nemesis).loseResponses, (*nemesis).stopNode, (*nemesis).killCoordinator, (*nemesis).pauseCoordinator,
		(*nemesis).limitRate, (*nemesis).fillQuota,
	}
	rounds := max(*increments/incrementsPerRound, 1)
	n := &nemesis{group: g, t: t, share: *increments/(2*rounds*len(faults)) + 1, tallies: map[*session]*tally{}}
	watches := map[*session]*watch{}
	for _, s := range g.sessions {
		for len(s.counters) < counters {
			must.Succeed(t, s.addCounter(t))
		}
		s.fillAllowance(t)
		must.Succeed(t, s.issueToken(time.Now().Add(tokenLifetime)))
		s.reconnect(t)
		n.tallies[s] = &tally{}
		watches[s] = s.watch(counter)
	}
	began := time.Now()
	renewing := harness.NewLoad(t)
	working := harness.NewLoad(t)
	defer renewing.Stop()
	defer working.Stop()
	for _, s := range g.sessions {
		renewing.Run(1, 250*time.Millisecond, func(_, _ int) error {
			return s.issueToken(time.Now().Add(tokenLifetime))
		})
		working.Run(workers, 0, func(_, _ int) error { return n.increment(s) })
	}

	for round := range rounds {
		for _, fault := range faults {
			fault(n, round)
			// No increment meets two faults: a rejection after an attempt in doubt would rightly stay in doubt.
			n.inFlight.Lock()
			n.inFlight.Unlock() //lint:ignore SA2001 The lock only waits for the increments in flight.
			n.progress(n.share)
		}
	}
	n.await("enough increments", func(s *session) bool {
		return s.succeeded() >= *increments && time.Since(began) > tokenLifetime
	})
	working.Stop()
	g.each(t, func(t *testing.T, s *session) {
		must.Succeed(t, watches[s].await(t, counter, s.checkCounters(t)))
		seen := n.tallies[s]
		t.Logf("%d increments succeeded in %d rounds of faults and %.0f s; connections broke at %d responses; "+
			"not applied: %d at the rate limit, %d at the quota; in doubt: %d at a limit",
			len(s.numbers), rounds, time.Since(began).Seconds(), seen.lost.Load(), seen.limited.Load(),
			seen.overQuota.Load(), seen.abandoned.Load())
	})
}

// increment is a step of the load. Only the failures that the documentation explains are allowed.
func (n *nemesis) increment(s *session) error {
	// A client that is far ahead leaves the processors to the other clients.
	for waits := 0; waits < 20 && slices.ContainsFunc(n.sessions,
		func(o *session) bool { return s.succeeded() > o.succeeded()+n.share }); waits++ {
		time.Sleep(5 * time.Millisecond)
	}
	n.inFlight.RLock()
	r := s.increment()
	n.inFlight.RUnlock()
	switch {
	case r.Error == "":
		return nil
	case r.Rejected("QUOTA_EXCEEDED"):
		n.tallies[s].overQuota.Add(1)
	case r.Rejected("RATE_LIMIT_EXCEEDED") && s.driver.grpc: // The Go client has a retry budget.
		n.tallies[s].limited.Add(1)
	case r.Outcome == string(client.InDoubt) &&
		(r.Reason == "QUOTA_EXCEEDED" || (r.Reason == "RATE_LIMIT_EXCEEDED" && s.driver.grpc)):
		// The client has abandoned a slow attempt on a busy machine, and the retry met the limit (errors.md).
		n.tallies[s].abandoned.Add(1)
		s.unknown.Add(1)
	default:
		return fmt.Errorf("%s: %w", s.driver.Name, r.Err())
	}
	time.Sleep(20 * time.Millisecond)
	return harness.ErrExcused
}

func (s *session) succeeded() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.numbers)
}

// await waits until a condition has held for each client.
func (n *nemesis) await(what string, holds func(*session) bool) {
	n.t.Helper()
	for _, s := range n.sessions {
		harness.Eventually(n.t, timeout, func() error {
			if n.t.Failed() {
				n.t.FailNow()
			}
			if !holds(s) {
				return fmt.Errorf("%s waits for %s", s.driver.Name, what)
			}
			return nil
		})
	}
}

// progress waits until so many more increments of each client have succeeded.
func (n *nemesis) progress(more int) {
	n.t.Helper()
	before := map[*session]int{}
	for _, s := range n.sessions {
		before[s] = s.succeeded()
	}
	n.await("progress", func(s *session) bool { return s.succeeded() >= before[s]+more })
}

// loseResponses breaks a client's connections at a response, whenever a few more increments have succeeded.
func (n *nemesis) loseResponses(int) {
	for _, s := range n.sessions {
		var due atomic.Int64
		s.beforeResponses(func() {
			if now, at := int64(s.succeeded()), due.Load(); now >= at && due.CompareAndSwap(at, now+workers) {
				n.tallies[s].lost.Add(1)
				s.breakConnections()
			}
		})
		defer s.beforeResponses(nil)
	}
	n.progress(n.share)
}

func (n *nemesis) stopNode(round int) {
	i := round % len(n.cluster.Nodes)
	n.cluster.Nodes[i].Terminate()
	n.progress(n.share)
	startNode(n.cluster, i)
}

func (n *nemesis) killCoordinator(round int) {
	i := round % len(n.cluster.Coordinators)
	n.cluster.Coordinators[i].Kill()
	n.progress(n.share)
	n.cluster.Coordinators[i].Start()
}

// pauseCoordinator suspends the coordinator that was not killed, because clients may still avoid the killed one.
func (n *nemesis) pauseCoordinator(round int) {
	p := n.cluster.Coordinators[(round+1)%len(n.cluster.Coordinators)]
	p.Pause()
	defer p.Resume()
	n.progress(n.share)
}

func (n *nemesis) limitRate(int) {
	rejections := func(s *session) int {
		return metric(n.t, n.cluster, "coordinator_tenant_rejections_total", s.tenant)
	}
	before := map[*session]int{}
	for _, s := range n.sessions {
		before[s] = rejections(s)
		s.setLimits(n.t, 3, unlimited)
		defer s.setLimits(n.t, unlimited, unlimited)
	}
	n.await("the rate limit", func(s *session) bool { return rejections(s) > before[s] })
	n.progress(1)
}

// fillQuota lasts until an increment of each client is rejected. The idempotency record of an increment needs room.
func (n *nemesis) fillQuota(int) {
	before := map[*session]int64{}
	for _, s := range n.sessions {
		before[s] = n.tallies[s].overQuota.Load()
		s.setLimits(n.t, unlimited, 1)
		defer s.setLimits(n.t, unlimited, unlimited)
	}
	n.await("the quota", func(s *session) bool { return n.tallies[s].overQuota.Load() > before[s] })
}

// fillAllowance stores more than 128 KiB of receipts, which even the smallest quota allows.
func (s *session) fillAllowance(t *testing.T) {
	for range 3 {
		_, err := s.observer.Commit(t.Context(), client.TransactRequest{Tenant: s.tenant, Then: []client.Step{
			{Kind: client.StepWrite, Key: "large", Value: make([]byte, 50<<10)}, {Kind: client.StepRead, Key: "large"},
		}})
		must.Succeed(t, err)
	}
}
