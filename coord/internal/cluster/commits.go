package cluster

import (
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// Commits tracks the calls to a node that wait for its disk. A node whose disk hangs still serves reads from memory,
// and so is never Silent, but would delay each Paxos round that asks it first. Commits is safe for concurrent use.
type Commits struct {
	outstanding atomic.Int64
	advancedAt  atomic.Int64 // advancedAt is the instant of the last success, or of the first call after idling.
}

func needsDisk(call *coord.Call) bool {
	switch call.Kind {
	case coord.CallApply, coord.CallPrepare, coord.CallPrepareKeys, coord.CallAcceptKeys:
		return true
	}
	return false
}

// Begin records the start of a call of any kind.
func (c *Commits) Begin(now protocol.Instant, call *coord.Call) {
	if needsDisk(call) && c.outstanding.Add(1) == 1 {
		c.advancedAt.Store(int64(now))
	}
}

// End records the end of a call that was passed to Begin.
func (c *Commits) End(now protocol.Instant, call *coord.Call) {
	if !needsDisk(call) {
		return
	}
	c.outstanding.Add(-1)
	if call.Err == nil {
		c.advancedAt.Store(int64(now))
	}
}

// stalled reports whether calls are in flight, and none has succeeded for longer than limit.
func (c *Commits) stalled(now protocol.Instant, limit time.Duration) bool {
	return c.outstanding.Load() > 0 && int64(now)-c.advancedAt.Load() > int64(limit)
}
