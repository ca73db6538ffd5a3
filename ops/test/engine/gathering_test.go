package engine_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/mutant"
)

// puts returns writes of one value to some keys, and then to the keys k0, k1, ...
func puts(count int, value string, keys ...string) (requests []coord.WriteRequest) {
	for i := range count {
		keys = append(keys, fmt.Sprint("k", i))
	}
	for _, key := range keys {
		requests = append(requests, coord.WriteRequest{Tenant: cluster.Tenant, Key: key, Value: []byte(value)})
	}
	return requests
}

func (s *side) putTogether(requests []coord.WriteRequest) error {
	return errors.Join(cluster.WriteTogether(s.Engine(), requests)...)
}

// isSingleWrite matches the calls of a write that has calls of its own.
func isSingleWrite(c *coord.Call) bool {
	return c.Kind == coord.CallHead || (c.Kind == coord.CallApply && c.Intent == coord.IntentWrite)
}

var gatheringScenarios = []scenario{
	{"writes that arrive together share their calls", nil, func(w *world) {
		heads := w.a.count(ofKind(coord.CallHeadKeys))
		applies := w.a.count(ofKind(coord.CallApplyKeys))
		single := w.a.count(isSingleWrite)
		w.Must(w.a.putTogether(puts(coord.MaxGatheredWrites+20, "v", "x")))
		expect(w, "calls for heads", heads.calls.Load(), 2*2)
		expect(w, "calls with versions", applies.calls.Load(), 2*3)
		expect(w, "other calls", single.calls.Load(), 0)
		w.expectValues(values{"x": "v", "k0": "v", "k531": "v"})
	}},
	{"a few writes keep their own calls", nil, func(w *world) {
		gathered := w.a.count(ofKind(coord.CallHeadKeys))
		w.Must(w.a.putTogether(puts(coord.MinGatheredWrites-1, "v")))
		expect(w, "gathered calls", gathered.calls.Load(), 0)
	}},
	{"a write does not wait long for one that was announced", nil, func(w *world) {
		lonely := puts(1, "v")[0]
		lonely.More = true
		began := w.Now()
		w.Must(cluster.WriteAsClient(context.Background(), w.a.Engine(), lonely))
		expect(w, "it has taken less than a moment", w.Now()-began < moment, true)
	}},
	{"of two writes to one key the later stays", nil, func(w *world) {
		w.Must(w.a.putTogether(append(puts(10, "first", "x"), puts(0, "second", "x")...)))
		w.expectValues(values{"x": "second", "k9": "first"})
	}},
	{"a replica that misses gathered writes gets hints", nil, func(w *world) {
		missing := w.Node("n3")
		rejectAt(missing, ofKind(coord.CallApplyKeys))
		w.Must(w.a.putTogether(puts(10, "v")))
		for key := range numbered(10, "") {
			w.Until("the hint arrives", func() bool { return missing.Head(key).Timestamp != 0 })
		}
	}},
	{"gathered writes pass a silent replica", nil, func(w *world) {
		for _, n := range w.Nodes() {
			w.a.Route(n).Set(cluster.Silent)
			began := w.Now()
			w.Must(w.a.putTogether(puts(10, n.ID)))
			expect(w, "it has taken less than two moments", w.Now()-began < 2*moment, true)
			w.a.Route(n).Set(cluster.Up)
			time.Sleep(10 * time.Second) // The node counts as healthy again.
		}
	}},
	{"only the write that meets a promise goes on alone", nil, func(w *world) {
		w.b.put("y", "10") // Writes that wait for their tenant to load do not arrive together.
		w.dieBeforeCommit(transfer())
		single := w.b.count(func(c *coord.Call) bool { return isSingleWrite(c) && c.Key[0] == 'k' })
		w.Must(w.b.putTogether(puts(10, "v", "x")))
		expect(w, "single calls for other keys", single.calls.Load(), 0)
		w.expectValues(values{"x": "v", "y": "10", "k9": "v"})
	}},
	{"a write whose gathering fails goes on with its version", finds(mutant.ResumesAnew), func(w *world) {
		late := w.a.add(ofKind(coord.CallApplyKeys), func(r *rule, call *coord.Call, send func()) {
			call.Caller = holder{loser{call.Caller}, r.lifted}
			send()
		})
		result := start(w, func() error { return w.a.putTogether(puts(10, "a")) })
		late.await()
		w.expectValues(values{"k0": "a"})
		w.b.put("k0", "b")

		late.lift()
		w.Must(result())
		w.expectValues(values{"k0": "b", "k1": "a"})
	}},
	{"a gathered write keeps to its caller's deadline", nil, func(w *world) {
		w.a.hold(ofKind(coord.CallApply, coord.CallApplyKeys))
		requests := puts(10, "v")
		requests[0].Deadline = time.Now().Add(moment)
		result := start(w, func() []error { return cluster.WriteTogether(w.a.Engine(), requests) })
		time.Sleep(2 * moment)

		w.a.heal()
		errs := result()
		w.expectFailure("the hurried write", errs[0], coord.ErrDeadlineExceeded, coord.InDoubt)
		w.Must(errors.Join(errs[1:]...))
	}},
	{"writes that full disks reject are not applied", nil, func(w *world) {
		w.fill(0.5)
		for _, err := range cluster.WriteTogether(w.a.Engine(), puts(10, "v")) {
			w.expectFull("the write", err)
			w.expectFailure("write", err, coord.ErrNoQuorum, coord.NotApplied)
		}
	}},
}
