package engine_test

import (
	"fmt"
	"strconv"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/mutant"
)

var checkScenarios = []scenario{
	{"the check notices a replaced lock", finds(mutant.TrustsLocks), func(w *world) {
		held := w.a.hold(on("y"))
		added := start(w, func() values {
			return w.a.mustTransact(cluster.Transaction(nil, []string{"x", "y"}, func(found values) values {
				return values{"y": found["y"] + "+" + found["x"]}
			}))
		})
		held.await()
		w.b.put("x", "5")
		w.b.put("y", "0")
		held.lift()
		added()
		w.expectValues(values{"y": "0+5"})
	}},
	{"the check notices a changed key", finds(mutant.TrustsReads), func(w *world) {
		held := w.a.hold(on("y"))
		seen := start(w, func() values { return w.a.mustTransact(snapshot("x", "y")) })
		held.await()
		w.b.mustTransact(transfer())
		time.Sleep(moment)
		held.lift()
		expect(w, "the snapshot", fmt.Sprint(seen()), "map[x:9 y:11]")
	}},
	{"a snapshot waits for locks", finds(mutant.IgnoresLocks), func(w *world) {
		w.dieAfterCommit(transfer())
		w.expectValues(values{"x": "9"})
		expect(w, "the snapshot", fmt.Sprint(w.b.mustTransact(snapshot("x", "y"))), "map[x:9 y:11]")
	}},
	{"a deletion has a version", finds(mutant.AbsentIsSame), func(w *world) { createAndDelete(w, func() {}) }},
	{"a late check does not count", finds(mutant.ChecksLate), func(w *world) {
		createAndDelete(w, func() {
			w.Until("the deletion is collected", func() bool {
				found, _ := w.b.read("z", coord.Quorum, time.Second)
				return found.Change == coord.ChangeID{}
			})
		})
	}},
	{"expiry is judged before the check", finds(mutant.NowAfterCheck), func(w *world) {
		w.Must(w.a.write("x", "alive", 2*moment))
		calls := 0
		held := w.a.hold(func(c *coord.Call) bool { // all but the two of the first read
			if c.Key == "y" && calls <= 2 {
				calls++
			}
			return c.Key == "y" && calls > 2
		})
		seen := start(w, func() values { return w.a.mustTransact(snapshot("x", "y")) })
		held.await()
		w.b.put("x", "alive")
		time.Sleep(3 * moment)
		held.lift()
		expect(w, "x, which was renewed in time", seen()["x"], "alive")
	}},
	{"an expired key is absent", nil, func(w *world) {
		w.Must(w.a.write("x", "1", moment))
		w.Must(w.a.write("y", "1", moment))
		time.Sleep(2 * moment)
		found := w.a.mustTransact(cluster.Transaction([]string{"x"}, []string{"y"}, func(values) values { return nil }))
		expect(w, "the keys", fmt.Sprint(found), "map[x: y:]")
	}},
	{"keys are found while it runs", nil, func(w *world) {
		w.a.put("pointer", "x")
		w.a.mustTransact(coord.TransactionRequest{Tenant: cluster.Tenant, Reads: []string{"pointer"},
			Run: func(view coord.ReadView) (map[string]coord.Mutation, any, error) {
				pointer, _ := view.Get("pointer")
				target, ok := view.Get(string(pointer.Value))
				if !ok {
					return nil, nil, strconv.ErrSyntax // it does not count
				}
				return map[string]coord.Mutation{
					"x": {Kind: coord.MutationDelete}, "moved": {Kind: coord.MutationSet, Value: target.Value},
				}, nil, nil
			}})
		w.expectValues(values{"x": "", "moved": "10"})
	}},
}

// createAndDelete lets a snapshot find z absent twice, and y as it was only while z existed.
// Keys are read in sorted order.
func createAndDelete(w *world, afterDeletion func()) {
	held := w.a.hold(on("y"))
	seen := start(w, func() values {
		found, _ := w.a.transact(snapshot("y", "z"))
		return found
	})
	held.await()
	w.b.put("z", "1")
	w.b.put("y", "while it exists")
	time.Sleep(moment)
	between := w.a.stall(on("y", coord.CallHead), 2) // the checks of the two keys
	held.lift()
	between.await()
	w.b.put("y", "later")
	w.b.put("z", "")
	afterDeletion()
	between.lift()
	if found := seen(); found["y"] == "while it exists" && found["z"] == "" {
		w.Errorf("the snapshot has %v", found)
	}
}
