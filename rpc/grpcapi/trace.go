package grpcapi

import (
	"context"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// A client that sends traceHeader with a request for a single key gets the request's trace in traceTrailer.
const (
	traceHeader  = "pairdb-trace"
	traceTrailer = "pairdb-trace-bin"
)

// maxTraceBytes is the size limit of a trace. Metadata is sent as base64, which is
// a third larger, and some clients accept only 8 KiB of metadata.
const maxTraceBytes = 5 << 10

func wantsTrace(ctx context.Context) bool {
	return len(metadata.ValueFromIncomingContext(ctx, traceHeader)) != 0
}

// newTrace returns an empty trace for the request, or nil if the client has not asked for a trace.
func newTrace(ctx context.Context) *coord.Trace {
	if !wantsTrace(ctx) {
		return nil
	}
	return new(coord.Trace)
}

// sendTrace puts the trace recorded so far into the RPC's trailer, if the client has asked for a trace.
func sendTrace(ctx context.Context, t *coord.Trace) {
	if t == nil || !wantsTrace(ctx) {
		return
	}
	if text, err := proto.Marshal(limitTrace(TraceMessage(t))); err == nil {
		// SetTrailer fails only if the RPC has ended, and then the trace is not needed.
		_ = grpc.SetTrailer(ctx, metadata.Pairs(traceTrailer, string(text)))
	}
}

// limitTrace removes the last entries of a trace until the trace fits into maxTraceBytes.
func limitTrace(m *coordinatorpb.Trace) *coordinatorpb.Trace {
	for proto.Size(m) > maxTraceBytes && len(m.Steps) > 0 {
		last := len(m.Steps) - 1
		m.Steps = m.Steps[:last]
		m.LeftOut = m.LeftOut + 1
	}
	return m
}

// TraceMessage returns what t has recorded so far as a message.
func TraceMessage(t *coord.Trace) *coordinatorpb.Trace {
	steps, left, winner := t.Steps()
	m := &coordinatorpb.Trace{LeftOut: int32(left)}
	if winner.Exists() {
		m.Version = winner.String()
	}
	for _, s := range steps {
		step := &coordinatorpb.TraceStep{
			AtUs: s.At.Microseconds(), Kind: s.Kind.String(), NodeId: s.Node, What: s.What,
			Hedge: s.Hedge, TookUs: s.Took.Microseconds(),
		}
		switch {
		case s.Err != nil:
			step.Error = strings.ToValidUTF8(s.Err.Error(), "\uFFFD")
		case s.Kind == coord.TraceReply:
			step.Version = s.Held.String()
			if s.Held.Exists() && winner.Exists() {
				step.Relation = relationName(&s.Held, &winner, s.Relation)
			}
		}
		m.Steps = append(m.Steps, step)
	}
	return m
}

func relationName(held, winner *coord.Head, r coord.Relation) string {
	switch {
	case held.Compare(winner) == 0:
		return "same"
	case r == coord.Concurrent:
		return "concurrent"
	}
	return "dominated"
}
