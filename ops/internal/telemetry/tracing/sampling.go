package tracing

import (
	"context"
	"encoding/binary"
	"math/rand/v2"
	"strings"

	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
)

// isRequest reports whether an RPC gets a span. Health checks, reflection and streams of operations get no span.
// A stream lasts for minutes or longer, and each operation on a stream gets a separate span.
func isRequest(method string) bool {
	return !strings.HasPrefix(method, "/grpc.") && !strings.HasSuffix(method, "/Pipeline") &&
		!strings.HasSuffix(method, "/Exchange") && !strings.HasSuffix(method, "/Polls")
}

// requests is a sampler that starts traces for incoming requests, but not for
// background work such as comparing replicas.
type requests struct {
	sdktrace.Sampler
}

// ShouldSample decides about a span without parent.
func (s *requests) ShouldSample(p sdktrace.SamplingParameters) sdktrace.SamplingResult {
	if p.Kind != trace.SpanKindServer {
		return sdktrace.SamplingResult{Decision: sdktrace.Drop}
	}
	return s.Sampler.ShouldSample(p)
}

// ids generates random ids, except for spans whose id is in the context.
type ids struct{}

type presetSpan struct{}

// preset returns a context that makes the next span started with it get the given span id.
func preset(ctx context.Context, id uint64) context.Context {
	return context.WithValue(ctx, presetSpan{}, id)
}

// NewIDs generates the ids of a trace and its first span.
func (ids) NewIDs(ctx context.Context) (id trace.TraceID, span trace.SpanID) {
	for !id.IsValid() {
		binary.BigEndian.PutUint64(id[:8], rand.Uint64())
		binary.BigEndian.PutUint64(id[8:], rand.Uint64())
	}
	return id, ids{}.NewSpanID(ctx, id)
}

// NewSpanID generates the id of a span.
func (ids) NewSpanID(ctx context.Context, _ trace.TraceID) (span trace.SpanID) {
	if given, ok := ctx.Value(presetSpan{}).(uint64); ok {
		return spanID(given)
	}
	return spanID(rand.Uint64() | 1) // A span id must not be 0.
}

func spanID(n uint64) (id trace.SpanID) {
	binary.BigEndian.PutUint64(id[:], n)
	return id
}
