package goclient

import (
	"context"
	"testing"

	"go.opentelemetry.io/otel/trace"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/client"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/grpcapi"
)

// parents records the spans that operations of a stream are part of.
type parents struct {
	entry.Tracing // of which no more is used
	seen          chan string
}

func (p *parents) Operation(
	_ context.Context, parent, _, _, _ string, _ coord.Level,
) (*coord.Trace, func(entry.Code, string)) {
	p.seen <- parent
	return nil, nil
}

func (p *parents) Request(context.Context, string, string, coord.Level) *coord.Trace { return nil }

// Operations are part of the caller's span.
func TestTraceContext(t *testing.T) {
	streamed := &parents{seen: make(chan string, 1)}
	alone := &headers{name: "traceparent"}
	address, _ := serve(t, newEngine(t), "", func(o *grpcapi.Options) {
		o.Gate = newFrontend(newEngine(t), entry.Options{Tracing: streamed}).Gate
		o.Spans = alone
	})
	c := dial(t, address, client.Options{IdempotentWrites: false})
	const want = "00-01000000000000000000000000000000-0200000000000000-01"
	traced := trace.ContextWithSpanContext(testContext(t), trace.NewSpanContext(trace.SpanContextConfig{
		TraceID: trace.TraceID{1}, SpanID: trace.SpanID{2}, TraceFlags: trace.FlagsSampled,
	}))
	for _, ctx := range []context.Context{traced, testContext(t)} {
		want := want
		if ctx != traced {
			want = ""
		}
		if err := c.Put(ctx, "k", nil); err != nil {
			t.Fatal(err)
		}
		if got := <-streamed.seen; got != want {
			t.Errorf("operation of a stream: traceparent %q, want %q", got, want)
		}
		if err := c.Put(ctx, "k", make([]byte, 1<<20)); err != nil {
			t.Fatal(err)
		}
		if got := alone.last(); got != want {
			t.Errorf("RPC: traceparent %q, want %q", got, want)
		}
	}
}
