package engine_test

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/mutant"
)

func numbered(count int, value string) values {
	all := values{}
	for i := range count {
		all[fmt.Sprint("k", i)] = value
	}
	return all
}

var recoveryScenarios = []scenario{
	{"a read ends the transaction of a dead coordinator", finds(mutant.WaitsForever), func(w *world) {
		w.dieBeforeCommit(transfer())
		w.expectValues(values{"x": "10", "y": "10"})
		expect(w, "aborts", w.b.stats().Aborts, 1)
	}},
	{"a transaction ends that of a dead coordinator", nil, func(w *world) {
		w.dieBeforeCommit(transfer())
		w.b.mustTransact(cluster.Transfer("x", "y", 5))
		w.expectValues(values{"x": "5", "y": "15"})
	}},
	{"an abort leaves a commit", finds(mutant.AbortsCommitted), func(w *world) {
		abort := w.b.hold(func(c *coord.Call) bool { return onRecord(c) && c.Kind == coord.CallPrepare })
		var x func() string
		w.a.mustTransact(afterCheck(transfer(), func() {
			x = start(w, func() string { return w.b.get("x") })
			abort.await()
			w.a.reject(on("x"))
		}))
		abort.lift()
		expect(w, "x", x(), "9")
		w.expectValues(values{"y": "11"})
	}},
	{"the wait outlives the request", finds(mutant.LeavesEarly), func(w *world) {
		w.dieBeforeCommit(transfer())
		_, err := w.b.read("x", coord.Quorum, moment)
		expect(w, fmt.Sprintf("the first read meets contention (%v)", err), errors.Is(err, coord.ErrContention), true)
		time.Sleep(1500 * time.Millisecond)
		_, err = w.b.read("x", coord.Quorum, moment)
		expect(w, "error of the second", err, nil)
	}},
	{"the waits for a transaction share the reads of its record", finds(mutant.RecordReadPerKey), func(w *world) {
		const keys = 40
		w.dieBeforeCommit(writing(numbered(keys, "v")))
		calls := w.b.count(onRecord)
		for key := range numbered(keys, "") {
			start(w, func() string { return w.b.get(key) })
		}
		w.running.Wait()
		if n := calls.calls.Load(); n > 10*keys {
			w.Errorf("%d calls on the record", n)
		}
	}},
	{"a restarted coordinator finishes its commit", finds(mutant.DropsRecord), func(w *world) {
		w.dieAfterCommit(transfer())
		w.a.Crash()
		w.a.heal()
		w.a.Start()
		w.a.mustTransact(cluster.Transfer("p", "q", 1))
		expect(w, "x is locked", w.locked("x"), false)
		w.expectValues(values{"x": "9", "y": "11"})
	}},
	{"a coordinator that stops unlocks first", nil, func(w *world) {
		w.a.mustTransact(afterCheck(transfer(), func() { w.a.delay(on("x"), moment/10) }))
		w.a.Shutdown()
		w.expectFree()
	}},
	{"nothing stays of transactions that nobody waits for", finds(mutant.NoSweep), func(w *world) {
		w.dieAfterCommit(keyed(transfer(), "committed"))
		w.a.heal()
		w.dieBeforeCommit(keyed(cluster.Transfer("p", "q", 1), "open"))
		w.a.Crash()
		w.Eventually("only x and y are left", func() error {
			for _, n := range w.Nodes() {
				for _, item := range n.Contents() {
					if key := item.Position.Key; (key != "x" && key != "y") || item.Head.Lock != nil {
						return fmt.Errorf("%s holds %q: %v", n.ID, key, &item.Head)
					}
				}
			}
			return nil
		})
		w.expectValues(values{"x": "9", "y": "11"})
	}},
	{"a function that panics leaves no lock, and returns its record", nil, func(w *world) {
		func() {
			defer func() { expect(w, "the panic", strings.Split(fmt.Sprint(recover()), "\n")[0], "a bug") }()
			w.a.mustTransact(afterCheck(transfer(), func() { panic("a bug") }))
		}()
		time.Sleep(moment)
		expect(w, "x is locked", w.locked("x"), false)
		w.dieBeforeCommit(transfer())
		lock, err := w.b.Engine().Locks.LockOf(w.Context(), cluster.Tenant, "x")
		w.Must(err)
		expect(w, "the next record", lock.Record, "c1/0")
	}},
	{"a transaction does not continue in a tenant that was created after its check", nil, func(w *world) {
		e := w.a.Engine()
		_, err := w.a.transact(afterCheck(transfer(), func() {
			w.Must(e.Tenants.DeleteTenant(w.Context(), cluster.Tenant))
			_, err := e.Tenants.CreateTenant(w.Context(), coord.TenantSpec{ID: cluster.Tenant, ReplicationFactor: 3})
			w.Must(err)
		}))
		w.expectFailure("the transfer", err, coord.ErrTenantNotFound, coord.NotApplied)
		expect(w, "the new tenant's values", w.a.get("x")+w.a.get("y"), "")
	}},
	{"an idle record that was deleted is opened again", nil, func(w *world) {
		w.a.mustTransact(transfer())
		time.Sleep(cluster.TombstoneGrace + 10*time.Second)
		w.a.mustTransact(transfer())
		expect(w, "attempts, with one on the deleted spare", w.a.stats().Attempts, 4)
		w.expectValues(values{"x": "8", "y": "12"})
	}},
}
