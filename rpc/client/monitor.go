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
	// probeGrace is how much later than the fastest coordinator another coordinator may respond to a test read.
	probeGrace = 200 * time.Millisecond
	// probeTimeout ends a round of test reads to all coordinators if no coordinator serves the read.
	probeTimeout = 2 * time.Second
	// probeRetry is the pause before a failed test read is repeated, while other coordinators are still being tested.
	probeRetry = 100 * time.Millisecond
	// Rounds of test reads to all coordinators are at least minProbePause apart, and at most maxProbePause while the
	// client avoids a coordinator that has failed the test.
	minProbePause = 200 * time.Millisecond
	maxProbePause = time.Second
)

// monitor makes the client avoid coordinators that are silent or have no quorum. The monitor sends
// nothing while all calls succeed in time.
//
// A timeout alone cannot tell a faulty coordinator from a slow cluster. So when a call is slow
// or finds no quorum, the monitor probes all coordinators with a read of the call's key. Invariant: an
// avoided coordinator has not served the latest probe, and another coordinator has.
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

// listen reads an unused key through each avoided connection, until stop is called. A healthy coordinator fails the
// comparison if it waits longer than another for a key's lock, and gets no new calls that would show that it works.
// These reads keep writes from ending in doubt there. Calls that are safe to repeat still leave between two reads.
//
// A read in flight outlives stop, because a slow coordinator may need longer than the time between two comparisons.
func (m *monitor) listen(ctx context.Context, slow probe) (stop func()) {
	listening, stop := context.WithCancel(ctx)
	unused := probe{slow.tenant, slow.key + probeKey} // A grant that covers the slow key also covers this one.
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
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	conns := *m.conns.Load()
	results := make([]probeResult, len(conns))
	var grace *time.Timer
	var first sync.Once
	var probes sync.WaitGroup
	var firstResults sync.WaitGroup
	firstResults.Add(len(conns))
	for i, cn := range conns {
		probes.Go(func() {
			results[i] = p.send(ctx, cn)
			firstResults.Done()
			// Repeat a failed test read, because this coordinator may recover while the monitor waits for the
			// other coordinators.
			for results[i] != served {
				cn.redial.Need()
				if !backoff.Sleep(ctx, probeRetry) {
					return
				}
				if p.send(ctx, cn) == served {
					results[i] = served
				}
			}
			// Ask for a stream to the working coordinator now, because calls can move to it only once one is open.
			cn.redial.Need()
			first.Do(func() { grace = time.AfterFunc(probeGrace, cancel) })
		})
	}
	firstResults.Wait()
	cancel()
	probes.Wait()
	anyServed := grace != nil
	if anyServed {
		grace.Stop()
	}
	for i, cn := range conns {
		avoid := anyServed && results[i] == stalled
		cn.avoidance.setAvoided(avoid)
		avoided = avoided || avoid
	}
	return avoided
}
