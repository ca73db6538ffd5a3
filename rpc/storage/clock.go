package storage

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
)

// nodeClock contains the clocks that a storage node reported last. Its methods are
// safe for concurrent use.
type nodeClock struct {
	latest atomic.Pointer[coord.Heartbeat] // nil before the first report
	synced atomic.Uint64                   // the highest that was reported

	writing sync.Mutex
	// started is when the node's own clock was 0. It is too late by the time that the
	// fastest message has taken.
	started time.Time
}

// driftShare is the share of a period by which two clocks may drift apart in it, at most.
const driftShare = 1000

// report stores what a message contained that was received at now. Messages of two
// connections may arrive out of order, so the clock never goes back within an
// incarnation.
func (c *nodeClock) report(m *storagepb.ExchangeResponse, now time.Time) {
	c.writing.Lock()
	defer c.writing.Unlock()
	if m.Synced > c.synced.Load() {
		c.synced.Store(m.Synced)
	}
	clock := time.Duration(m.Clock)
	started := now.Add(-clock)
	if last := c.latest.Load(); last != nil && last.Incarnation == m.Incarnation {
		if clock <= last.Clock {
			return
		}
		if kept := c.started.Add((clock - last.Clock) / driftShare); kept.Before(started) {
			started = kept
		}
	}
	c.started = started
	c.latest.Store(&coord.Heartbeat{Incarnation: m.Incarnation, Clock: clock, Wall: time.Unix(0, m.Wall), At: started.Add(clock), Degraded: m.Ailing})
}

// last returns the last report, with the highest Synced. The rest is zero if there is none.
func (c *nodeClock) last() (h coord.Heartbeat) {
	if last := c.latest.Load(); last != nil {
		h = *last
	}
	h.Synced = c.synced.Load()
	return h
}
