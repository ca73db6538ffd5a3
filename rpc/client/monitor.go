package client

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord/backoff"
)

const (
	// slowAfter is how long a call may wait before the client sends a test read (a probe) to all coordinators.
	slowAfter = 300 * time.Millisecond
	// For a test read, a coordinator may need slowFactor times as long as the fastest one, plus probeGrace.
	slowFactor = 3
	probeGrace = 200 * time.Millisecond
	// probeTimeout ends a round of test reads to all coordinators if no coordinator serves the read.
	probeTimeout = 2 * time.Second
	// longestProbe is the most time that a round can allow for a test read.
	longestProbe = slowFactor*probeTimeout + probeGrace
	// A coordinator is steadily prompt if no test read has taken it longer than slowAfter for steadyAfter.
	steadyAfter = 5 * time.Second
	// probeRetry is the pause before a failed test read is repeated, while other coordinators are still being tested.
	probeRetry = 100 * time.Millisecond
	// Rounds of test reads to all coordinators are at least minProbePause apart, and at most maxProbePause while the
	// client avoids a coordinator that has failed the test.
	minProbePause = 200 * time.Millisecond
	maxProbePause = time.Second
)

// monitor makes the client avoid coordinators that are much slower than others, or have no quorum. The monitor
// sends nothing while all calls succeed in time.
//
// A timeout alone cannot tell a faulty coordinator from a slow cluster. So when a call is slow
// or finds no quorum, the monitor probes all coordinators with the same read. Invariant: an
// avoided coordinator has not served the latest probe in time, and another coordinator has.
// For example, if c1 is cut off from the storage nodes, only c2 responds, and c1 is avoided. If
// the nodes are down, neither responds, and no call moves.
type monitor struct {
	conns    *atomic.Pointer[[]*conn]
	enabled  atomic.Bool // enabled is set if the connections lead to more than one address.
	suspects chan probe  // suspects holds at most one pending request to test all coordinators.

	listeners sync.WaitGroup // listeners has the goroutines of listen.
}

// connsChanged enables the detection of faulty coordinators if the connections lead to more than one address.
func (m *monitor) connsChanged(conns []*conn) {
	m.enabled.Store(slices.ContainsFunc(conns, func(cn *conn) bool { return cn.cc.Target() != conns[0].cc.Target() }))
}

// suspect asks the monitor to send the test request p to all coordinators, and does not block.
func (m *monitor) suspect(p probe) {
	select {
	case m.suspects <- p:
	default:
	}
}

// suspectSlow is like suspect, for a call that is slow. The call may wait for a lock on its key, which would delay a
// read of that key at some coordinators more than at others. So the test reads another key.
func (m *monitor) suspectSlow(p probe) {
	if len(m.suspects) == 0 { // Thousands of calls may be slow at once, and each would build a key.
		m.suspect(p.neighbour())
	}
}

// run tests all coordinators on request, and repeatedly while the client avoids one as faulty, until ctx ends.
func (m *monitor) run(ctx context.Context) {
	var p probe
	var again <-chan time.Time
	stopListening := func() {}
	defer m.listeners.Wait()
	for {
		select {
		case p = <-m.suspects:
		case <-again:
		case <-ctx.Done():
			return
		}
		again = nil
		avoided := m.compare(ctx, p)
		stopListening()
		if avoided {
			again = time.After(maxProbePause)
			stopListening = m.listen(ctx, p)
		}
		if !backoff.Sleep(ctx, minProbePause) {
			return
		}
	}
}

// listen reads an unused key through each avoided connection, until stop is called. A coordinator that is only slow
// fails the comparison too, and gets no new calls that would show that it works.
// These reads keep writes from ending in doubt there. Calls that are safe to repeat still leave between two reads.
//
// A read in flight outlives stop, because a slow coordinator may need longer than the time between two comparisons.
func (m *monitor) listen(ctx context.Context, slow probe) (stop func()) {
	listening, stop := context.WithCancel(ctx)
	unused := slow.neighbour()
	for _, cn := range *m.conns.Load() {
		m.listeners.Go(func() {
			for slow.tenant != "" && cn.avoidance.avoided() && listening.Err() == nil {
				if unused.reachesQuorum(ctx, cn) {
					cn.avoidance.observe(unused, nil)
				}
				backoff.Sleep(listening, minProbePause)
			}
		})
	}
	return stop
}

// compare sends the test request p on all connections, and reports whether the client now avoids any as faulty.
func (m *monitor) compare(ctx context.Context, p probe) (avoided bool) {
	conns := *m.conns.Load()
	results, took := race(ctx, p, conns)
	anyServed := slices.Contains(results, served)

	now := time.Now()
	anySteady := false
	for i, cn := range conns {
		if results[i] == stalled || took[i] > slowAfter {
			cn.avoidance.lateAt = now
		}
		anySteady = anySteady || (results[i] == served && now.Sub(cn.avoidance.lateAt) >= steadyAfter)
	}

	for i, cn := range conns {
		avoid := anyServed && results[i] == stalled
		cn.avoidance.setAvoided(avoid)
		if avoid && anySteady {
			cn.avoidance.noteDefeat()
		}
		avoided = avoided || avoid
	}
	return avoided
}

// race sends p on all connections, and returns the results, with the time of each one that was served.
// A coordinator that is much slower than the fastest counts as stalled.
func race(ctx context.Context, p probe, conns []*conn) (results []probeResult, took []time.Duration) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	end := time.AfterFunc(probeTimeout, cancel)
	defer end.Stop()

	results = make([]probeResult, len(conns))
	took = make([]time.Duration, len(conns))
	var first sync.Once
	var probes sync.WaitGroup
	var firstResults sync.WaitGroup
	firstResults.Add(len(conns))
	for i, cn := range conns {
		probes.Go(func() {
			sent := time.Now()
			results[i] = p.send(ctx, cn)
			firstResults.Done()
			// Repeat a failed test read, because this coordinator may recover while the monitor waits for the
			// other coordinators.
			for results[i] != served {
				cn.redial.Need()
				if !backoff.Sleep(ctx, probeRetry) {
					return
				}
				sent = time.Now()
				if p.send(ctx, cn) == served {
					results[i] = served
				}
			}
			took[i] = time.Since(sent)
			// Ask for a stream to the working coordinator now, because calls can move to it only once one is open.
			cn.redial.Need()
			first.Do(func() { end.Reset((slowFactor-1)*took[i] + probeGrace) })
		})
	}
	firstResults.Wait()
	cancel()
	probes.Wait()
	return results, took
}
