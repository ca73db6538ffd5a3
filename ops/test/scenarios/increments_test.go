//go:build ci || soak

package scenarios

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/rpc/client"
)

var increments = flag.Int("scenarios.increments", defaultIncrements, "how many increments of each client must succeed under faults")

const (
	// incrementsPerRound is how many increments of each client share one round of all faults.
	incrementsPerRound = 1000
	// counters is how many keys the workers of a client share. With fewer keys, a run mostly waits out contention.
	counters = 16
	// tokenLifetime is shorter than a round, so tokens expire during the other faults.
	tokenLifetime = 8 * time.Second
)

// load is the workers of all clients, which increment their counters.
type load struct {
	*group
	t *testing.T
	// inFlight is locked for reading during each increment.
	inFlight sync.RWMutex
	// share is how many increments of each client succeed during a fault, and again after the fault.
	share int
	// tallies has an entry for each session.
	tallies map[*session]*tally
}

type tally struct{ lost, limited, overQuota, abandoned, forgotten atomic.Int64 }

// Each client increments its counters while the faults strike in turn. A fast client makes more increments than asked for.
func incrementsUnderFaults(t *testing.T, g *group) {
	faults := []func(*load, int){(*load).loseResponses, (*load).stopNode, (*load).killCoordinator, (*load).pauseCoordinator, (*load).limitRate, (*load).fillQuota}
	rounds := max(*increments/incrementsPerRound, 1)
	l := &load{group: g, t: t, share: *increments/(2*rounds*len(faults)) + 1, tallies: map[*session]*tally{}}
	watches := map[*session]*watch{}
	for _, s := range g.sessions {
		for len(s.counters) < counters {
			must(t, s.addCounter(t))
		}
		s.fillAllowance(t)
		must(t, s.issueToken(time.Now().Add(tokenLifetime)))
		s.reconnect(t)
		l.tallies[s], watches[s] = &tally{}, s.watch(counter)
	}
	began := time.Now()
	var renewing, working sync.WaitGroup
	defer renewing.Wait()
	tokens, stopRenewing := context.WithCancel(t.Context())
	defer stopRenewing()
	defer working.Wait()
	work, stopWorking := context.WithCancel(t.Context())
	defer stopWorking()
	for _, s := range g.sessions {
		renewing.Go(func() { l.renewTokens(tokens, s) })
		for range workers {
			working.Go(func() { l.work(work, s) })
		}
	}

	for round := range rounds {
		for _, fault := range faults {
			fault(l, round)
			// No increment meets two faults: a rejection after an attempt in doubt would rightly stay in doubt.
			l.inFlight.Lock()
			l.inFlight.Unlock() //lint:ignore SA2001 The lock only waits for the increments in flight.
			l.progress(l.share)
		}
	}
	l.await("enough increments", func(s *session) bool { return s.succeeded() >= *increments && time.Since(began) > tokenLifetime })
	stopWorking()
	working.Wait()
	g.each(t, func(t *testing.T, s *session) {
		must(t, watches[s].await(t, counter, s.checkCounters(t)))
		n := l.tallies[s]
		t.Logf("%d increments succeeded in %d rounds of faults and %.0f s; connections broke at %d responses; not applied: %d at the rate limit, %d at the quota; in doubt: %d with OUTCOME_UNKNOWN, %d at a limit",
			len(s.numbers), rounds, time.Since(began).Seconds(), n.lost.Load(), n.limited.Load(), n.overQuota.Load(), n.forgotten.Load(), n.abandoned.Load())
		if int(s.unknown.Load()) > rounds*len(faults)*workers {
			t.Error("more outcomes are unknown than increments were in flight when the faults struck")
		}
	})
}

func (l *load) renewTokens(ctx context.Context, s *session) {
	for ; ctx.Err() == nil; harness.Pause(ctx, 250*time.Millisecond) {
		if err := s.issueToken(time.Now().Add(tokenLifetime)); err != nil {
			l.t.Error(err)
		}
	}
}

// work increments until ctx ends. Only the failures that the documentation explains are allowed.
func (l *load) work(ctx context.Context, s *session) {
	for ctx.Err() == nil {
		// A client that is far ahead leaves the processors to the other clients.
		for waits := 0; waits < 20 && slices.ContainsFunc(l.sessions, func(o *session) bool { return s.succeeded() > o.succeeded()+l.share }); waits++ {
			harness.Pause(ctx, 5*time.Millisecond)
		}
		l.inFlight.RLock()
		r := s.increment()
		l.inFlight.RUnlock()
		switch {
		case r.Error == "":
			continue
		case r.rejected("QUOTA_EXCEEDED"):
			l.tallies[s].overQuota.Add(1)
		case r.rejected("RATE_LIMIT_EXCEEDED") && s.driver.grpc: // The Go client has a retry budget.
			l.tallies[s].limited.Add(1)
		case r.Reason == "OUTCOME_UNKNOWN" && s.driver.grpc:
			// A key remembers only its last changes (concepts.md, "Known weaknesses"). The other clients increment
			// in a transaction, which always learns its outcome.
			l.tallies[s].forgotten.Add(1)
			s.unknown.Add(1)
		case r.Outcome == string(client.InDoubt) && (r.Reason == "QUOTA_EXCEEDED" || r.Reason == "RATE_LIMIT_EXCEEDED" && s.driver.grpc):
			// The client has abandoned a slow attempt on a busy machine, and the retry met the limit (errors.md).
			l.tallies[s].abandoned.Add(1)
			s.unknown.Add(1)
		default:
			l.t.Errorf("%s: %v", s.driver.name, r.err())
			return
		}
		harness.Pause(ctx, 20*time.Millisecond)
	}
}

func (s *session) succeeded() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.numbers)
}

// await waits until a condition has held for each client.
func (l *load) await(what string, holds func(*session) bool) {
	l.t.Helper()
	for _, s := range l.sessions {
		harness.Eventually(l.t, timeout, func() error {
			if l.t.Failed() {
				l.t.FailNow()
			}
			if !holds(s) {
				return fmt.Errorf("%s waits for %s", s.driver.name, what)
			}
			return nil
		})
	}
}

// progress waits until n more increments of each client have succeeded.
func (l *load) progress(n int) {
	l.t.Helper()
	before := map[*session]int{}
	for _, s := range l.sessions {
		before[s] = s.succeeded()
	}
	l.await("progress", func(s *session) bool { return s.succeeded() >= before[s]+n })
}

// loseResponses breaks a client's connections at a response, whenever a few more increments have succeeded.
func (l *load) loseResponses(int) {
	for _, s := range l.sessions {
		var due atomic.Int64
		s.beforeResponses(func() {
			if now, at := int64(s.succeeded()), due.Load(); now >= at && due.CompareAndSwap(at, now+workers) {
				l.tallies[s].lost.Add(1)
				s.breakConnections()
			}
		})
		defer s.beforeResponses(nil)
	}
	l.progress(l.share)
}

func (l *load) stopNode(round int) {
	i := round % len(l.nodes)
	l.nodes[i].Terminate()
	l.progress(l.share)
	l.startNode(i)
}

func (l *load) killCoordinator(round int) {
	i := round % len(l.coordinators)
	l.coordinators[i].Kill()
	l.progress(l.share)
	l.startCoordinator(i)
}

// pauseCoordinator suspends the coordinator that was not killed, because clients may still avoid the killed one.
func (l *load) pauseCoordinator(round int) {
	p := l.coordinators[(round+1)%len(l.coordinators)]
	p.Pause()
	defer p.Resume()
	l.progress(l.share)
}

func (l *load) limitRate(int) {
	rejections := func(s *session) int { return l.metric(l.t, "coordinator_tenant_rejections_total", s.tenant) }
	before := map[*session]int{}
	for _, s := range l.sessions {
		before[s] = rejections(s)
		s.setLimits(l.t, 3, unlimited)
		defer s.setLimits(l.t, unlimited, unlimited)
	}
	l.await("the rate limit", func(s *session) bool { return rejections(s) > before[s] })
	l.progress(1)
}

// fillQuota lasts until an increment of each client is rejected. The idempotency record of an increment needs room.
func (l *load) fillQuota(int) {
	before := map[*session]int64{}
	for _, s := range l.sessions {
		before[s] = l.tallies[s].overQuota.Load()
		s.setLimits(l.t, unlimited, 1)
		defer s.setLimits(l.t, unlimited, unlimited)
	}
	l.await("the quota", func(s *session) bool { return l.tallies[s].overQuota.Load() > before[s] })
}

// fillAllowance stores more than 128 KiB of receipts, which even the smallest quota allows.
func (s *session) fillAllowance(t *testing.T) {
	for range 3 {
		_, err := s.observer.Commit(t.Context(), client.TransactRequest{Tenant: s.tenant, Then: []client.Step{
			{Kind: client.StepWrite, Key: "large", Value: make([]byte, 50<<10)}, {Kind: client.StepRead, Key: "large"},
		}})
		must(t, err)
	}
}
