package engine_test

import (
	"errors"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/mutant"
)

// locking locks keys, and changes nothing.
func locking(keys ...string) coord.TransactionRequest {
	return cluster.Transaction(nil, keys, func(values) values { return nil })
}

// keepingX locks x and y, and changes only y.
func keepingX() coord.TransactionRequest {
	return cluster.Transaction(nil, []string{"x", "y"}, func(values) values { return values{"y": "new"} })
}

// occupy starts an operation that holds up the queue of a key at a, so that the next ones form a batch.
func occupy(w *world, key string) *rule {
	held := w.a.hold(on(key, coord.CallPrepare))
	start(w, func() error {
		return w.a.update(coord.UpdateRequest{
			Tenant: cluster.Tenant,
			Key:    key,
			Update: func(coord.State, time.Time) (coord.Mutation, any) { return coord.Mutation{}, nil },
		})
	})
	held.await()
	return held
}

var lockScenarios = []scenario{
	{"a lock leaves no trace", finds(mutant.LockRenames, mutant.LockTicksClock), func(w *world) {
		w.Must(w.b.write("x", "1", time.Hour))
		describe := func() string {
			r, err := w.b.read("x", coord.Quorum, time.Second)
			_, absent := w.b.read("new", coord.Quorum, time.Second)
			return fmt.Sprint(string(r.Value), r.Change, r.Clock, r.UpdatedAt, r.Expires, err, absent)
		}
		before := describe()
		w.a.mustTransact(locking("x", "new"))
		expect(w, "the keys", describe(), before)
	}},
	{"a batch sees its own unlock of an unchanged key", finds(mutant.BatchHidesLock), func(w *world) {
		var held *rule
		w.a.mustTransact(afterCheck(keepingX(), func() { held = occupy(w, "x") }))
		updated := start(w, func() error { return w.a.update(appending("x")) })
		time.Sleep(moment)
		held.lift()
		w.Must(updated())
		expect(w, "waits, of the operation before the unlock", w.a.stats().Waits, 1)
		w.expectValues(values{"x": "10+"})
	}},
	{"a batch with a change and a lock is an attempt", finds(mutant.BatchIsNoAttempt), func(w *world) {
		held := occupy(w, "x")
		updated := start(w, func() error { return w.a.update(appending("x")) })
		time.Sleep(moment)
		start(w, func() error { _, err := w.a.transact(locking("x", "y")); return err })
		time.Sleep(moment)
		w.a.loseResponses(func(c *coord.Call) bool { return c.Key == "x" && c.Version.Lock != nil })
		held.lift()
		w.expectFailure("the change", updated(), coord.ErrNoQuorum, coord.InDoubt)
		w.expectValues(values{"x": "10+"})
	}},
	{
		"conditional operations wait, and keep the lock", finds(mutant.CopyDropsLock, mutant.EditsThrough),
		func(w *world) {
			w.dieAfterCommit(transfer())
			req := appending("x")
			req.Level = coord.All // so it proposes the locked version again
			w.Must(w.b.update(req))
			w.expectValues(values{"x": "9+", "y": "11"})
		},
	},
	{"the write timeout after a lock is not the client's deadline", nil, func(w *world) {
		w.dieAfterCommit(transfer())
		w.b.delay(onRecord, 10*moment)
		req := appending("x")
		req.Update = func(found coord.State, now time.Time) (coord.Mutation, any) {
			w.b.hold(on("x"))
			return appending("x").Update(found, now)
		}
		w.expectFailure("the update", w.b.update(req), coord.ErrContention, coord.InDoubt)
	}},
	{"the read timeout after a lock is not the client's deadline", nil, func(w *world) {
		w.dieAfterCommit(transfer())
		record := w.b.hold(onRecord)
		read := start(w, func() error {
			_, err := w.b.read("x", coord.Quorum, time.Minute)
			return err
		})
		record.await()
		w.b.hold(on("x", coord.CallRead))
		record.lift()
		if err := read(); !errors.Is(err, coord.ErrContention) {
			w.Errorf("got %v, want %v", err, coord.ErrContention)
		}
	}},
	{"an operation with an idempotency key does not remember a lock", nil, func(w *world) {
		w.dieBeforeCommit(transfer())
		req := appending("x")
		req.IdempotencyKey = "once"
		req.Deadline = time.Now().Add(moment)
		req.Encode = func(r any) []byte { return []byte(r.(string)) }
		req.Decode = func(b []byte) (any, error) { return string(b), nil }
		w.expectFailure("the first try", w.b.update(req), coord.ErrContention, coord.NotApplied)
		req.Deadline = time.Time{}
		for _, duplicate := range []bool{false, true} {
			result, err := w.b.Engine().Writes.Update(w.Context(), coord.Free{}, req)
			expect(w, "the retry", fmt.Sprint(result.Response, result.Duplicate, err), fmt.Sprint("10", duplicate, nil))
		}
		w.expectValues(values{"x": "10+"})
	}},
	{"a preempted write replaces the lock", finds(mutant.KeepsLock), func(w *world) {
		held := w.b.hold(on("x", coord.CallApply))
		written := start(w, func() error { return w.b.write("x", "plain", 0) })
		held.await()
		w.dieAfterCommit(transfer())
		held.lift()
		w.Must(written())
		w.expectValues(values{"x": "plain", "y": "11"})
	}},
	{"a write that has failed does not replace a later transaction", nil, func(w *world) {
		placed, err := w.b.Engine().KV.Explain(w.Context(), cluster.Tenant, "x", coord.Quorum)
		w.Must(err)
		alone := w.Node(placed.Replicas[0].Node.ID)
		sent := 0
		w.b.reject(func(c *coord.Call) bool {
			if c.Key == "x" && c.Kind == coord.CallApply {
				sent++
			}
			return c.Key == "x" && sent > 1
		})
		w.expectFailure("the write", w.b.write("x", "stranded", 0), coord.ErrNoQuorum, coord.InDoubt)
		alone.SetReach(cluster.Rejected)
		w.a.mustTransact(writing(values{"x": "committed", "y": "committed"}))
		w.b.heal()
		w.Verify()
		w.expectValues(values{"x": "committed"})
	}},
	{"locked deletions and expired values are not collected", finds(mutant.CollectsLocks), func(w *world) {
		w.Must(w.a.write("expired", "old", moment))
		w.dieAfterCommit(writing(values{"expired": "new", "absent": "new"}))
		w.a.heal()
		w.a.reject(onRecord)
		w.b.reject(onRecord)
		_, err := w.b.read("absent", coord.Quorum, time.Second)
		expect(w, fmt.Sprintf("a read without the record fails for its quorum (%v)", err),
			errors.Is(err, coord.ErrNoQuorum), true)
		time.Sleep(cluster.TombstoneGrace + 20*time.Second)
		w.b.heal()
		w.expectValues(values{"expired": "new", "absent": "new"})
	}},
	{"reads wait for a commit", finds(mutant.ReadsUnder, mutant.ReadsAbsent, mutant.ReusesEarly), func(w *world) {
		w.dieAfterCommit(writing(values{"x": "new", "y": "", "absent": "new"}))
		w.expectValues(values{"x": "new", "y": "", "absent": "new"})
	}},
	{"reads wait for an open transaction", finds(mutant.ReadsWhileOpen), func(w *world) {
		var y func() string
		w.a.mustTransact(afterCheck(transfer(), func() {
			w.b.put("x", "after") // the transaction has found 10, so it comes before this write
			y = start(w, func() string { return w.b.get("y") })
			time.Sleep(moment)
		}))
		expect(w, "y after the write", y(), "11")
		w.expectValues(values{"x": "after"})
	}},
	{"a read judges the value under a later lock at its own beginning", finds(mutant.ExpiryAfterWait), func(w *world) {
		w.Must(w.a.write("x", "alive", 4*moment))
		var x func() string
		var polls *rule
		w.a.mustTransact(afterCheck(locking("x", "y"), func() {
			x = start(w, func() string { return w.b.get("x") })
			time.Sleep(moment)
			polls = w.b.hold(on("x"))
		}))
		w.a.mustTransact(afterCheck(writing(values{"x": "alive", "y": "1"}), func() {
			time.Sleep(5 * moment)
			polls.lift()
			expect(w, "x, which was renewed in time", x(), "alive")
		}))
	}},
}
