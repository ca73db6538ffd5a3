package tracing

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.opentelemetry.io/otel/trace"
	"go.uber.org/goleak"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const client = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-0"

// An operation joins its client's trace and follows its sampling decision.
// Without a trace, the ratio decides.
func TestOperationsAreSampled(t *testing.T) {
	c := startCollector(t)
	all := openAt(t, c.address, nil)
	none := openAt(t, c.address, func(o *Options) { o.SampleRatio = 0 })
	defer closed(t, none)
	stream := trace.ContextWithRemoteSpanContext(t.Context(), trace.NewSpanContext(trace.SpanContextConfig{
		TraceID: trace.TraceID{1}, SpanID: trace.SpanID{1}, TraceFlags: trace.FlagsSampled,
	}))
	for name, o := range map[string]struct {
		tracing *Tracing
		ctx     context.Context
		parent  string
		want    bool
	}{
		"by ratio":             {all, t.Context(), "", true},
		"by ratio, none":       {none, t.Context(), "", false},
		"sampled by client":    {none, t.Context(), client + "1", true},
		"not sampled":          {all, t.Context(), client + "0", false},
		"nonsense is no trace": {none, t.Context(), "nonsense", false},
		// Its span is not the parent of the stream's operations.
		"on a sampled stream": {none, stream, "", false},
	} {
		got, end := o.tracing.Operation(o.ctx, o.parent, "WriteKeyValue", "shop", "cart", coord.Quorum)
		if (got != nil) != o.want || (end != nil) != o.want {
			t.Errorf("%s: recorded %t, want %t", name, got != nil, o.want)
		}
		if end != nil {
			end(entry.Unavailable, "QUORUM_NOT_REACHED")
		}
		if o.parent == client+"1" && got.Context.High != 0x4bf92f3577b34da6 {
			t.Errorf("%s: trace %x", name, got.Context)
		}
	}
	closed(t, all)
	spans := c.received()
	if len(spans) != 1 || spans[0].Name != "WriteKeyValue" || spans[0].Status.GetMessage() != "QUORUM_NOT_REACHED" {
		t.Errorf("received %v", spans)
	}
}

// A name that is cut within a character must not cost the other spans of its batch.
func TestPartialCharactersAreExported(t *testing.T) {
	c := startCollector(t)
	tracing := openAt(t, c.address, func(o *Options) { o.Keys = true })
	cut := "é"[:1]
	for _, names := range [][2]string{{"shop", "cart"}, {cut, "cart"}, {"shop", cut}} {
		_, end := tracing.Operation(t.Context(), client+"1", "WriteKeyValue", names[0], names[1], coord.Quorum)
		end(entry.OK, "")
	}
	closed(t, tracing)
	if spans := c.received(); len(spans) != 3 {
		t.Errorf("received %v, want three spans", spans)
	}
}

// Spans contain keys only if configured.
func TestKeysStayOut(t *testing.T) {
	for _, keys := range []bool{false, true} {
		c := startCollector(t)
		tracing := openAt(t, c.address, func(o *Options) {
			o.Keys = keys
			o.Headers = map[string]string{"x-api-key": "swordfish"}
		})
		_, end := tracing.Operation(t.Context(), "", "ReadKeyValue", "shop", "cart-of-alice", coord.One)
		end(entry.OK, "")
		closed(t, tracing)
		spans := c.received()
		text := fmt.Sprint(spans)
		if len(spans) != 1 || !strings.Contains(text, "shop") || strings.Contains(text, "alice") != keys {
			t.Errorf("with keys %t: %s", keys, text)
		}
		if got := c.headers.Get("x-api-key"); len(got) != 1 || got[0] != "swordfish" {
			t.Errorf("header %v", got)
		}
		if s := tracing.Stats(); s != (Stats{Exported: 1}) {
			t.Errorf("stats %+v", s)
		}
	}
}

// An unavailable or stuck collector delays nothing and needs no memory. Spans
// beyond the queue are dropped and counted, with a single warning.
func TestCollectorIsAwayOrStuck(t *testing.T) {
	stuck := startCollector(t)
	stuck.block = make(chan struct{})
	defer close(stuck.block)
	for name, address := range map[string]string{"away": "127.0.0.1:1", "stuck": stuck.address} {
		t.Run(name, func(t *testing.T) {
			var warnings atomic.Int32
			tracing := openAt(t, address, func(o *Options) {
				o.QueueSize = 10
				o.Timeout = 100 * time.Millisecond
				o.Warn = func(string, error) { warnings.Add(1) }
			})
			const spans = 1000
			for range spans {
				_, end := tracing.Operation(t.Context(), "", "ReadKeyValue", "shop", "cart", coord.One)
				end(entry.OK, "")
				if s := tracing.Stats(); s.Waiting > 10 {
					t.Fatalf("%d spans wait", s.Waiting)
				}
			}
			closed(t, tracing)
			s := tracing.Stats()
			if s.Exported != 0 || s.Dropped+s.Failed != spans || s.Failed == 0 || s.Waiting != 0 {
				t.Errorf("stats %+v", s)
			}
			if n := warnings.Load(); n != 1 {
				t.Errorf("%d warnings", n)
			}
		})
	}
}

// Close returns when its context ends, even if the collector is stuck.
func TestCloseDoesNotWaitLonger(t *testing.T) {
	c := startCollector(t)
	c.block = make(chan struct{})
	tracing := openAt(t, c.address, func(o *Options) { o.Timeout = time.Minute })
	_, end := tracing.Operation(t.Context(), "", "ReadKeyValue", "shop", "cart", coord.One)
	end(entry.OK, "")
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if err := tracing.Close(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("closed with %v", err)
	}
	close(c.block)
	deadline := time.Now().Add(10 * time.Second)
	for tracing.Stats().Waiting > 0 && time.Now().Before(deadline) {
		time.Sleep(10 * time.Millisecond)
	}
}
