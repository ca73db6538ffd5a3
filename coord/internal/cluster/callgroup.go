package cluster

import (
	"sync/atomic"

	"github.com/pairdb/coordinator/coord"
)

// CallGroup waits for a set of calls that one goroutine starts.
type CallGroup struct {
	left atomic.Int64
	done chan struct{}
}

// NewCallGroup returns an empty group of calls.
func NewCallGroup() *CallGroup {
	g := &CallGroup{done: make(chan struct{})}
	g.left.Store(1)
	return g
}

// Start passes a call to a replica.
func (g *CallGroup) Start(r coord.KeyServer, call *coord.Call) {
	call.Caller = g
	g.left.Add(1)
	r.Do(call)
}

// Wait waits for all started calls. Start must not be called afterwards.
func (g *CallGroup) Wait() {
	g.finish()
	<-g.done
}

// Done implements coord.Caller.
func (g *CallGroup) Done(*coord.Call) { g.finish() }

func (g *CallGroup) finish() {
	if g.left.Add(-1) == 0 {
		close(g.done)
	}
}
