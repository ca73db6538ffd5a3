package cluster

import (
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// Commits tracks the calls to a node that wait for its disk. A node whose disk hangs still serves reads from memory,
// and so is never Silent, but would delay each Paxos round that asks it first. Commits is safe for concurrent use.
//
// A silent node should cost little more than one that is down. So every phase of an operation asks a further replica
// after a short delay (hedging), and a node whose commits are slow is asked last. With too few replicas, an operation
// keeps trying for up to a second, which bridges a quick restart. The price is some needless calls, and that the error
// for a lost quorum can come a second later.
type Commits struct {
	outstanding atomic.Int64
	advancedAt  atomic.Int64 // advancedAt is the instant of the last success, or of the first call after idling.
	// slow remembers a call that has taken too long. A slow disk finishes a batch of calls now and then, and would
	// look healthy each time.
	slow Lag
}

func needsDisk(call *coord.Call) bool {
	switch call.Kind {
	case coord.CallApply, coord.CallPrepare, coord.CallPrepareKeys, coord.CallAcceptKeys, coord.CallApplyKeys:
		return true
	}
	return false
}

// hasSynced reports whether a finished call that needsDisk has certainly waited for the disk.
func hasSynced(call *coord.Call) bool {
	// A promise for one key is usually made in memory, and a write that has an Age has changed nothing.
	return call.Err == nil && call.Kind != coord.CallPrepare && call.Age == 0 && call.Declined == nil
}

// Begin records the start of a call of any kind.
func (c *Commits) Begin(now protocol.Instant, call *coord.Call) {
	if needsDisk(call) && c.outstanding.Add(1) == 1 {
		c.advancedAt.Store(int64(now))
	}
}

// End records the end of a call that was passed to Begin, and that has lasted for took.
func (c *Commits) End(now protocol.Instant, took time.Duration, call *coord.Call) {
	if !needsDisk(call) {
		return
	}
	c.outstanding.Add(-1)
	if call.Err == nil {
		c.advancedAt.Store(int64(now))
	}

	switch {
	case took >= protocol.RequestStragglerWait:
		c.slow.Note(took)
	case hasSynced(call):
		c.slow.Clear()
	}
}

// delay returns how long the node keeps calls waiting: the time for which none of those in flight has succeeded, or
// the duration of a recent slow call if that is longer.
func (c *Commits) delay(now protocol.Instant, level coord.Level) time.Duration {
	var delay time.Duration
	// A read at level one responds before any write-back, so past slow calls must not send it to a stale or far node.
	if level != coord.One {
		delay = c.slow.Waited()
	}
	if c.outstanding.Load() > 0 {
		delay = max(delay, time.Duration(int64(now)-c.advancedAt.Load()))
	}
	return delay
}
