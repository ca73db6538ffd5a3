package engine_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// outline returns the steps of a trace without times. Steps that may happen at
// the same time are sorted.
func outline(t *testing.T, trace *coord.Trace) []string {
	t.Helper()
	steps, left, _ := trace.Steps()
	if left != 0 {
		t.Errorf("%d steps were left out", left)
	}
	var lines []string
	for _, s := range steps {
		line := strings.TrimSpace(fmt.Sprintf("%v %s %s", s.Kind, s.What, s.Node))
		switch {
		case s.Err != nil:
			line += " failed"
		case s.Kind == coord.TraceReply && !s.Held.Exists():
			line += " absent"
		case s.Kind == coord.TraceReply:
			line += " " + s.Relation.String()
		case s.Hedge:
			line += " hedge"
		}
		lines = append(lines, strings.Join(strings.Fields(line), " "))
	}
	return lines
}

func count(lines []string, begin string) (n int) {
	for _, l := range lines {
		if strings.HasPrefix(l, begin) {
			n++
		}
	}
	return n
}

// unhedged counts lines, except those of hedges, which depend on the machine's
// speed.
func unhedged(lines []string, prefix string) (n int) {
	for _, l := range lines {
		if strings.HasPrefix(l, prefix) && !strings.HasSuffix(l, "hedge") {
			n++
		}
	}
	return n
}

func TestKV_TraceOfAWriteAndARead(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		coordinator := start(c, nil)
		trace := new(coord.Trace)
		_, err := coordinator.KV.Write(t.Context(), coord.Free{}, coord.WriteRequest{
			Tenant: cluster.Tenant, Key: "cart", Value: []byte("v"), Level: coord.Quorum,
			IdempotencyKey: "k", Trace: trace,
		})
		if err != nil {
			t.Fatal(err)
		}
		lines := outline(t, trace)
		response := slices.Index(lines, "response")
		if unhedged(lines, "send clocks") != 2 || count(lines, "reply clocks") < 2 ||
			count(lines, "send send") != 3 || response < 0 ||
			count(lines[:response], "reply send") < 2 || count(lines, "record reserve") != 1 ||
			count(lines, "recorded assign") != 1 {
			t.Errorf("an idempotent write:\n%s", strings.Join(lines, "\n"))
		}
		assigned := slices.Index(lines, "recorded assign")
		send := slices.IndexFunc(lines, func(l string) bool {
			return strings.HasPrefix(l, "send send")
		})
		if assigned > send {
			t.Errorf("sent before its version was assigned:\n%s", strings.Join(lines, "\n"))
		}
		if _, _, winner := trace.Steps(); !winner.Exists() || winner.Clock.Counter("c1") != 1 {
			t.Errorf("the version is %s", winner.String())
		}
		trace = new(coord.Trace)
		_, err = coordinator.Locks.Read(t.Context(), coord.Free{}, coord.ReadRequest{
			Tenant: cluster.Tenant, Key: "cart", Level: coord.Quorum, Trace: trace,
		})
		if err != nil {
			t.Fatal(err)
		}
		lines = outline(t, trace)
		if unhedged(lines, "send read") != 2 || count(lines, "reply read") < 2 || count(lines, "response") != 1 {
			t.Errorf("a read:\n%s", strings.Join(lines, "\n"))
		}
		steps, _, _ := trace.Steps()
		for i, s := range steps {
			if s.At < 0 || (i > 0 && s.Kind == coord.TraceResponse && s.At < steps[0].At) {
				t.Errorf("step %d at %v", i, s.At)
			}
		}
	})
}

// A node that is down is skipped and gets a hint. An outdated one is dominated
// and repaired.
func TestKV_TraceWithANodeDownAndThenBehind(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		coordinator := start(c, nil)
		put(t, coordinator, "cart", "old", coord.All) // n2 will be outdated, but has the key
		c.Node("n2").SetReach(cluster.Rejected)
		trace := new(coord.Trace)
		_, err := coordinator.KV.Write(t.Context(), coord.Free{}, coord.WriteRequest{
			Tenant: cluster.Tenant, Key: "cart", Value: []byte("new"), Level: coord.Quorum, Trace: trace,
		})
		if err != nil {
			t.Fatal(err)
		}
		must.Eventually(t, "the hint", func() bool { return count(outline(t, trace), "hint n2") == 1 })
		if lines := outline(t, trace); lines[0] != "skip n2 failed" || count(lines, "send send") != 2 {
			t.Errorf("a write with a node down:\n%s", strings.Join(lines, "\n"))
		}
		c.Node("n2").SetReach(cluster.Up)
		trace = new(coord.Trace)
		_, err = coordinator.Locks.Read(t.Context(), coord.Free{}, coord.ReadRequest{
			Tenant: cluster.Tenant, Key: "cart", Level: coord.All, Trace: trace,
		})
		if err != nil {
			t.Fatal(err)
		}
		lines := outline(t, trace)
		if count(lines, "reply read n2 before") != 1 || count(lines, "send repair n2") != 1 {
			t.Errorf("a read that meets an outdated replica:\n%s", strings.Join(lines, "\n"))
		}
	})
}

func TestKV_TraceShowsHedges(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		coordinator := start(c, nil)
		_, err := coordinator.KV.Write(t.Context(), coord.Free{}, coord.WriteRequest{
			Tenant: cluster.Tenant, Key: "cart", Value: []byte("v"), Level: coord.All,
		})
		if err != nil {
			t.Fatal(err)
		}
		first, err := coordinator.KV.Explain(t.Context(), cluster.Tenant, "cart", coord.Quorum)
		if err != nil {
			t.Fatal(err)
		}
		hold(t, c.Node(first.Replicas[0].Node.ID))
		trace := new(coord.Trace)
		_, err = coordinator.Locks.Read(t.Context(), coord.Free{}, coord.ReadRequest{
			Tenant: cluster.Tenant, Key: "cart", Level: coord.Quorum, Trace: trace,
		})
		if err != nil {
			t.Fatal(err)
		}
		if lines := outline(t, trace); count(lines, "send read "+first.Replicas[2].Node.ID+" hedge") != 1 {
			t.Errorf("a read of a silent replica:\n%s", strings.Join(lines, "\n"))
		}
	})
}

func TestKV_TraceIsBounded(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		coordinator := start(c, nil)
		trace := new(coord.Trace) // of many writes, which no caller does
		for range 40 {
			_, err := coordinator.KV.Write(t.Context(), coord.Free{}, coord.WriteRequest{
				Tenant: cluster.Tenant, Key: "cart", Level: coord.One, Trace: trace,
			})
			if err != nil {
				t.Fatal(err)
			}
		}
		if steps, left, _ := trace.Steps(); len(steps) != 128 || left == 0 {
			t.Errorf("%d steps and %d left out", len(steps), left)
		}
	})
}

// If the operation has a span, each of its calls gets a span of its own. Ended
// is called when all calls have ended.
func TestKV_TraceHasSpansAndReportsItsEnd(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		coordinator := start(c, nil)
		_, err := coordinator.KV.Write(t.Context(), coord.Free{}, coord.WriteRequest{
			Tenant: cluster.Tenant, Key: "cart", Level: coord.All,
		})
		if err != nil {
			t.Fatal(err)
		}
		explained, err := coordinator.KV.Explain(t.Context(), cluster.Tenant, "cart", coord.Quorum)
		if err != nil {
			t.Fatal(err)
		}
		release := hold(t, c.Node(explained.Replicas[2].Node.ID))
		ended := make(chan *coord.Trace, 2)
		trace := &coord.Trace{
			Context: coord.TraceContext{High: 1, Low: 2, Span: 3}, Ended: func(t *coord.Trace) { ended <- t },
		}
		_, err = coordinator.KV.Write(t.Context(), coord.Free{}, coord.WriteRequest{
			Tenant: cluster.Tenant, Key: "cart", Level: coord.Quorum, Trace: trace,
		})
		if err != nil {
			t.Fatal(err)
		}
		select {
		case <-ended:
			t.Error("notified of the end while a replica has not responded")
		default:
		}
		release()
		if got := <-ended; got != trace {
			t.Error("notified of the end of another trace")
		}
		steps, _, _ := trace.Steps()
		spans := map[uint64]coord.TraceKind{}
		for _, s := range steps {
			switch _, known := spans[s.Span]; s.Kind {
			case coord.TraceSend:
				if s.Span == 0 || s.Span == 3 || known {
					t.Errorf("a call is span %d, taken %t", s.Span, known)
				}
			case coord.TraceReply:
				if !known {
					t.Errorf("span %d has ended and never begun", s.Span)
				}
			default:
				continue
			}
			spans[s.Span] = s.Kind
		}
		for id, kind := range spans {
			if kind != coord.TraceReply {
				t.Errorf("span %d has not ended", id)
			}
		}
		if len(spans) < 5 || trace.Began().IsZero() {
			t.Errorf("%d spans since %v", len(spans), trace.Began())
		}
		if len(ended) != 0 {
			t.Error("notified of the end twice")
		}
	})
}
