package storage

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
)

// nodeClock contains the clocks that a storage node reported last. The methods are safe for concurrent use.
type nodeClock struct {
	// latest is the storage node's last report of its clocks, or nil before the first report.
	latest atomic.Pointer[coord.Heartbeat]
	synced atomic.Uint64 // synced is the newest commit that the node has reported as durable.

	writing sync.Mutex
	// started estimates when the storage node started (Heartbeat.Clock was 0), on the coordinator's clock. The estimate
	// is late by the network delay of the node's fastest message.
	started time.Time
}

// driftShare bounds clock drift: two clocks are assumed to drift apart by at most 1/driftShare of the elapsed time.
const driftShare = 1000

// report stores the node's clocks from a message that was received at now. Messages of two connections may arrive out
// of order, so a clock that is not ahead of the stored clock is ignored, unless the node has restarted.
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
	c.latest.Store(&coord.Heartbeat{
		Incarnation: m.Incarnation, Clock: clock, Wall: time.Unix(0, m.Wall),
		At: started.Add(clock), Degraded: m.Ailing, SlowCommit: time.Duration(m.SlowCommit),
		CommitTime: time.Duration(m.CommitTime),
	})
}

// last returns the node's latest report, with the newest durable commit (Synced) of any report. Before the first
// report, all other fields are zero.
func (c *nodeClock) last() (h coord.Heartbeat) {
	if last := c.latest.Load(); last != nil {
		h = *last
	}
	h.Synced = c.synced.Load()
	return h
}
