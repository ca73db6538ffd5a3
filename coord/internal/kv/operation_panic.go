package kv

import (
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/panics"
)

// step passes one event to the state machine, which may run a client's function. The caller holds mu.
//
// After a panic, the machine's state cannot be trusted, so the machine gets no further event and sends nothing more.
// To the replicas that looks like a crash of the coordinator, which the protocols tolerate at any point.
func (o *operation) step(event func()) {
	if o.fault != nil {
		return
	}
	defer panics.Handle(o.fail)
	event()
}

// fail drops the I/O that the state machine has asked for, and responds with a panic. The caller holds mu.
func (o *operation) fail(fault error) {
	o.x.cluster.ReportPanic(fault) // The caller may have had its response, or may try again.
	o.fault = fault
	o.fx.Reset()
	o.fx.Respond = !o.responseDispatched
}

// responded reports whether the operation's result is known. The caller holds mu.
func (o *operation) responded() bool { return o.fault != nil || o.machine.Responded() }

// send passes a call to its replica. A call that panics is not finished here, because the replica may still finish it,
// when the operation serves another request. The operation treats the replica as silent, and is never reused.
func (x *Executor) send(call *replicaCall) {
	defer panics.Handle(x.cluster.ReportPanic)
	call.peer.Replica.Do(&call.Call)
}

// inDoubt returns the error of a write that has panicked.
func inDoubt(fault error) error { return coord.Failed(coord.InDoubt, fault) }
