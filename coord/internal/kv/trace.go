package kv

import (
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// traceFrom starts to record the operation in a trace, which may be nil. The replicas must already be chosen.
func (o *operation) traceFrom(t *coord.Trace) {
	o.trace = t
	if t == nil {
		return
	}
	t.Begin(o.startedWall)
	for _, target := range o.machine.Plan().Targets {
		if target.Down != nil {
			t.Record(coord.TraceStep{Kind: coord.TraceSkip, Node: target.Node, Err: target.Down})
		}
	}
}

func (o *operation) traceCall(out *replicaCall) {
	o.trace.Record(coord.TraceStep{
		At: time.Duration(out.sentAt - o.started), Kind: coord.TraceSend, Node: out.peer.Node.ID,
		What: out.send.Phase.String(), Hedge: out.send.Hedge, Span: out.Trace.Span,
	})
}

func (o *operation) traceReply(out *replicaCall, now protocol.Instant) {
	s := coord.TraceStep{
		At: time.Duration(now - o.started), Kind: coord.TraceReply,
		Node: out.peer.Node.ID, What: out.send.Phase.String(),
		Took: time.Duration(now - out.sentAt), Err: out.Err, Span: out.Trace.Span,
	}
	if out.Err == nil {
		s.Held = out.Held.Head
	}
	o.trace.Record(s)
}

// traceEffects adds to the trace the idempotency store call, the hints and the response that fx asks for.
func (o *operation) traceEffects(fx *protocol.Effects) {
	at := time.Duration(o.x.cluster.Clock.Now() - o.started)
	if fx.Store != protocol.NoStep {
		o.trace.Record(coord.TraceStep{At: at, Kind: coord.TraceRecord, What: fx.Store.String()})
	}
	for _, hint := range fx.Hints(o.machine.Plan()) {
		o.trace.Record(coord.TraceStep{At: at, Kind: coord.TraceHint, Node: hint.Node})
	}
	if !fx.Respond {
		return
	}
	o.trace.Record(coord.TraceStep{At: at, Kind: coord.TraceResponse})
	version, _, _ := o.machine.Decided()
	o.trace.Settle(version)
}

func (o *operation) traceStored(step protocol.StoreStep, err error) {
	o.trace.Record(coord.TraceStep{
		At:   time.Duration(o.x.cluster.Clock.Now() - o.started),
		Kind: coord.TraceRecorded, What: step.String(), Err: err,
	})
}
