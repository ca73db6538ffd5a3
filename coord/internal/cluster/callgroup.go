package cluster

import (
	"sync/atomic"

	"github.com/pairdb/coordinator/coord"
)

// callGroup waits for a set of calls that one goroutine starts.
type callGroup struct {
	left atomic.Int64
	done chan struct{}
}

func NewCallGroup() *callGroup {
	g := &callGroup{done: make(chan struct{})}
	g.left.Store(1)
	return g
}

// Start passes a call to a replica.
func (g *callGroup) Start(r coord.Replica, call *coord.Call) {
	call.Caller = g
	g.left.Add(1)
	r.Do(call)
}

// Wait waits for all started calls. No call can be started after it.
func (g *callGroup) Wait() {
	g.finish()
	<-g.done
}

// Done implements coord.Caller.
func (g *callGroup) Done(*coord.Call) { g.finish() }

func (g *callGroup) finish() {
	if g.left.Add(-1) == 0 {
		close(g.done)
	}
}
