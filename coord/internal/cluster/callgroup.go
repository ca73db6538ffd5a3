package cluster

import (
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// CallGroup waits for a set of calls that one goroutine starts.
type CallGroup struct{ calls sync.WaitGroup }

// Start passes a call to a replica.
func (g *CallGroup) Start(r coord.KeyServer, call *coord.Call) {
	call.Caller = g
	g.calls.Add(1)
	r.Do(call)
}

// Wait waits for all started calls. Start must not be called afterwards.
func (g *CallGroup) Wait() { g.calls.Wait() }

// Done implements coord.Caller.
func (g *CallGroup) Done(*coord.Call) { g.calls.Done() }

// Call returns a call about a key for p, with the view's epoch and a deadline after BackgroundTimeout.
func (v *View) Call(p *Peer, kind coord.CallKind, at coord.Position) coord.Call {
	return coord.Call{
		Kind: kind, Keyspace: at.Keyspace, Key: at.Key, Token: at.Token,
		Epoch: v.Topology.Epoch, Generation: p.Disk.Generation(), Deadline: time.Now().Add(BackgroundTimeout),
	}
}
