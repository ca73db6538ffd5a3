package engine_test

import (
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/mutant"
)

// joiningScenarios are about requests that join a round of Paxos which began before them.
var joiningScenarios = []scenario{
	{"an abort wins against a prepared commit", finds(mutant.CommitsAnyway), func(w *world) {
		w.a.mustTransact(afterCheck(transfer(), func() {
			time.Sleep(time.Millisecond)
			w.a.hold(on(firstRecord(), coord.CallPrepare))
			proposals := w.a.hold(on(firstRecord(), coord.CallApply))
			w.running.Go(func() {
				expect(w, "x", w.b.get("x"), "10")
				expect(w, "proposals without another prepare", proposals.calls.Load(), 3)
				proposals.lift()
				time.Sleep(moment)
				w.a.heal()
			})
		}))
		w.expectValues(values{"x": "9", "y": "11"})
		expect(w, "attempts and aborts", fmt.Sprint(w.a.stats().Attempts, w.b.stats().Aborts), "2 1")
	}},
	{"a commit that never gets its promises is not applied", nil, func(w *world) {
		locking := w.a.hold(on("x"))
		done := start(w, func() error {
			_, err := w.a.transact(transfer())
			return err
		})
		locking.await()
		w.a.add(on(firstRecord(), coord.CallPrepare), func(_ *rule, call *coord.Call, _ func()) {
			// The failure comes after the commit has joined.
			time.AfterFunc(5*time.Millisecond, func() { call.Finish(coord.ErrReplicaRejected) })
		})
		locking.lift()
		w.expectFailure("the transfer", done(), coord.ErrNoQuorum, coord.NotApplied)
		w.expectValues(values{"x": "10", "y": "10"})
	}},
	{"a prepared commit without a quorum is in doubt", nil, func(w *world) {
		_, err := w.a.transact(afterCheck(transfer(), func() { w.a.reject(anyCall) }))
		w.expectFailure("the transfer", err, coord.ErrNoQuorum, coord.InDoubt)
		w.expectValues(values{"x": "10", "y": "10"})
	}},
	{"a slow function gives up the prepared round", nil, func(w *world) {
		releases := w.a.count(on(firstRecord(), coord.CallRelease))
		w.a.mustTransact(afterCheck(transfer(), func() {
			time.Sleep(moment)
			expect(w, "released promises", releases.calls.Load(), 2)
		}))
		w.expectValues(values{"x": "9", "y": "11"})
		expect(w, "attempts", w.a.stats().Attempts, 1)
	}},
	{"a commit does not join the round of a deleted tenant", nil, func(w *world) {
		_, err := w.a.transact(afterCheck(transfer(), func() {
			w.Must(w.a.Engine().Tenants.DeleteTenant(w.Context(), cluster.Tenant))
		}))
		w.expectFailure("the transfer", err, coord.ErrTenantNotFound, coord.NotApplied)
	}},
	{"a conditional write does not join an unlock", finds(mutant.AnyoneJoins), func(w *world) {
		overtakeUnlock(w, keepingX()) // After a change of x, the write would wait in any case.
		w.Must(w.a.update(appending("x")))
		w.expectValues(values{"x": "100+"})
	}},
	{"a lock that joins an unlock misses a write, but the check does not", finds(mutant.TrustsLocks), func(w *world) {
		overtakeUnlock(w, transfer())
		stale := w.a.count(func(c *coord.Call) bool { return c.Version.Lock != nil && string(c.Version.Value) == "9" })
		expect(w, "x", w.a.mustTransact(transfer())["x"], "100")
		expect(w, "proposals of the change together with the next lock", stale.calls.Load(), 3)
		w.expectValues(values{"x": "99", "y": "12"})
	}},
	{"others get a turn between transactions that hand over their locks", nil, func(w *world) {
		others := make(chan struct{})
		w.running.Go(func() {
			defer close(others)
			time.Sleep(moment)
			w.b.get("x")
			w.b.mustTransact(snapshot("x", "y"))
			w.b.mustTransact(transfer())
		})
		for sent := 1; ; sent++ {
			select {
			case <-others:
				w.expectValues(values{"x": fmt.Sprint(10 - sent), "y": fmt.Sprint(10 + sent)})
				return
			default:
				w.a.mustTransact(transfer())
			}
		}
	}},
	{withRecords + "a retry overtakes a put that has prepared its record", nil, overtakePreparedPut(false)},
	{withStamps + "a retry overtakes a put that has prepared its record", nil, overtakePreparedPut(true)},
}

func firstRecord() string { return coord.RecordKey("c1/0") }

// overtakeUnlock commits a request, and writes 100 to x while the promises for the unlock of x are on their way back.
func overtakeUnlock(w *world, req coord.TransactionRequest) {
	var promises *rule
	w.a.mustTransact(afterCheck(req, func() { promises = w.a.holdResponses(on("x", coord.CallPrepare)) }))
	promises.await()
	w.b.put("x", "100")
	time.AfterFunc(time.Millisecond, promises.lift)
}

// overtakePreparedPut lets a put propose its record in a round that found none, after a retry has finished elsewhere.
func overtakePreparedPut(stamped bool) func(*world) {
	return func(w *world) {
		req := coord.WriteRequest{Tenant: cluster.Tenant, Key: "x", Value: []byte("once"), IdempotencyKey: "put"}
		if stamped {
			req.Stamp = w.stamp()
		}
		put := func(s *side) bool {
			result, err := s.Engine().KV.Write(w.Context(), coord.Free{}, req)
			expect(w, "error of the put", err, nil)
			return result.Duplicate
		}
		prepares := w.a.count(func(c *coord.Call) bool { return c.Kind == coord.CallPrepare })
		clocks := w.a.hold(on("x"))
		first := start(w, func() bool { return put(w.a) })
		clocks.await()
		expect(w, "prepares beside the first phase", prepares.calls.Load(), 2)
		w.a.hold(anyCall)
		proposals := w.a.hold(func(c *coord.Call) bool { return c.Kind == coord.CallApply })
		clocks.lift()
		proposals.await()
		expect(w, "proposals without another prepare", proposals.calls.Load(), 3)
		expect(w, "the retry is a duplicate", put(w.b), false)
		w.b.put("x", "later")
		w.a.heal()
		expect(w, "the first attempt is a duplicate", first(), true)
		w.expectValues(values{"x": "later"})
	}
}
