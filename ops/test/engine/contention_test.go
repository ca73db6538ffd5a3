package engine_test

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/mutant"
)

// repeat runs step beside the scenario until the returned function is called.
func repeat(w *world, clients int, step func(client int) error) (stop func()) {
	var stopped atomic.Bool
	var ended []func() error
	for i := range clients {
		ended = append(ended, start(w, func() (err error) {
			for err == nil && !stopped.Load() {
				err = step(i)
			}
			return err
		}))
	}
	return func() {
		stopped.Store(true)
		for _, end := range ended {
			expect(w, "error of a client", end(), nil)
		}
	}
}

// againstWriters runs a transaction n times, on keys that b writes without a pause. The runs share n seconds,
// because each needs a random number of attempts, and only their sum tells starvation from bad luck.
func againstWriters(w *world, n int, req coord.TransactionRequest, keys ...string) {
	defer repeat(w, 2*len(keys), func(i int) error { return w.b.write(keys[i/2], "1", 0) })()
	time.Sleep(moment / 10)
	req.Deadline = time.Now().Add(time.Duration(n) * time.Second)
	for range n {
		w.a.mustTransact(req)
	}
}

var contentionScenarios = []scenario{
	{"the younger of two transactions yields", finds(mutant.HoldsOn), func(w *world) {
		holds := []*rule{w.a.hold(on("y")), w.b.hold(on("x"))}
		first := start(w, func() values { return w.a.mustTransact(transfer()) })
		second := start(w, func() values { return w.b.mustTransact(transfer()) })
		for _, held := range holds {
			held.await()
		}
		for _, held := range holds {
			held.lift()
		}
		first()
		second()
		expect(w, "aborts", w.a.stats().Aborts+w.b.stats().Aborts, 0)
		w.expectValues(values{"x": "8", "y": "12"})
	}},
	{"plain writes yield to a claim", finds(mutant.NoClaims, mutant.WritesPushIn), func(w *world) {
		w.a.delay(on("x"), time.Millisecond)
		againstWriters(w, 1, transfer(), "x")
		againstWriters(w, 1, snapshot("x", "y"), "x")
	}},
	{"a claim lasts as long as a slow transaction needs", finds(mutant.ShortClaims), func(w *world) {
		w.a.delay(on("x"), 15*time.Millisecond)
		// the usual round trip stays short
		defer repeat(w, 3, func(int) error { _, err := w.a.read("y", coord.Quorum, 4*time.Second); return err })()
		againstWriters(w, 4, transfer(), "x")
	}},
	{"the operations that have waited for a key run together", nil, func(w *world) {
		const waiting = 200
		w.dieBeforeCommit(transfer())
		var results []func() error
		for range waiting {
			results = append(results, start(w, func() error { return w.b.update(appending("x")) }))
		}
		proposals := w.b.count(on("x", coord.CallApply))
		for _, result := range results {
			w.Must(result())
		}
		expect(w, "length of x", len(w.b.get("x")), len("10")+waiting)
		if n := proposals.calls.Load(); n > waiting/4 {
			w.Errorf("%d proposals were sent to replicas", n)
		}
	}},
	{"a conditional operation does not starve among transactions", nil, func(w *world) {
		defer repeat(w, 4, func(i int) error { _, err := w.a.transact(locking("x", "y")); return err })()
		for range 5 {
			w.Must(w.b.update(appending("x")))
		}
	}},
	{"no transfer among few accounts starves", nil, func(w *world) {
		const clients, accounts, each = 16, 10, 20
		for i := range clients {
			start(w, func() bool {
				for range each {
					order := w.Rand.Perm(accounts)
					[]*side{w.a, w.b}[i%2].mustTransact(cluster.Transfer(fmt.Sprint("k", order[0]),
						fmt.Sprint("k", order[1]), 1))
				}
				return true
			})
		}
		w.running.Wait()
		expect(w, "commits", w.a.stats().Committed+w.b.stats().Committed, clients*each)
	}},
	{"the largest transaction succeeds among writers", nil, func(w *world) {
		defer repeat(w, 4, func(int) error {
			return w.b.write(fmt.Sprint("k", w.Rand.IntN(coord.MaxTransactionKeys)), "plain", 0)
		})()
		w.a.mustTransact(writing(numbered(coord.MaxTransactionKeys, "v")))
	}},
}
