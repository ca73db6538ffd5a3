package engine_test

import (
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/mutant"
)

func withLocksTaken(req request) request {
	req.TakesLocks = true
	return req
}

// commitWithoutUnlock commits a transaction of a with locks. a then cannot unlock a key, but any other.
func (w *world) commitWithoutUnlock(req request, key string) {
	w.a.reject(func(c *coord.Call) bool {
		return c.Key == key && c.Kind == coord.CallApply && c.Version.Lock == nil && string(c.Version.Value) != ""
	})
	w.a.mustTransact(withLocksTaken(req))
	time.Sleep(moment)
	expect(w, key+" is locked", w.locked(key), true)
}

// afterSweep begins a script with the declaration, and with a search of b that lets the later ones skip locks.
func afterSweep(script func(*world)) func(*world) {
	return withUniqueNames(func(w *world) {
		w.Must(w.b.Engine().Cluster.Refresh(w.Context()))
		w.Must(w.b.take(userKey(0), 1000))
		script(w)
	})
}

// leaveUnguardedLock leaves ada locked with the name 1 to come, by a commit that has missed the flag, and sets that.
func (w *world) leaveUnguardedLock() {
	w.build(cluster.UniqueNames())
	w.commitWithoutUnlock(taking(ada, 1), ada)
	w.flag(cluster.UniqueNames())
	w.Must(w.b.Engine().Cluster.Refresh(w.Context()))
}

var lockedKeyScenarios = []scenario{
	{"a holder that is still locked is found", finds(mutant.UnlocksGuardFirst, mutant.RecoversGuardAlone),
		afterSweep(func(w *world) {
			w.commitWithoutUnlock(taking(ada, 1), ada)
			w.expectRefused("the second taking", w.b.take(bob, 1))
		})},
	{"a locked key has freed its value", finds(mutant.TrustsLockedHolder), afterSweep(func(w *world) {
		w.Must(w.a.take(ada, 1))
		w.commitWithoutUnlock(writing(values{ada: "{}"}), ada)
		w.Must(w.b.take(bob, 1))
	})},
	{"a search waits for no key with another value", nil, afterSweep(func(w *world) {
		w.commitWithoutUnlock(taking(ada, 1), ada)
		reads := w.b.count(on(ada))
		w.Must(w.b.take(bob, 2))
		expect(w, "calls on the locked key", reads.calls.Load(), 0)
	})},
	{"the first search finds a lock without a guard", finds(mutant.SkipsLocksAtOnce), func(w *world) {
		w.leaveUnguardedLock()
		w.expectRefused("the taking", w.b.take(bob, 1))
	}},
	{"a search is no sweep while a commit can miss the flag", finds(mutant.SweepsEarly), func(w *world) {
		w.build(cluster.UniqueNames())
		w.a.Metadata.Set(cluster.Silent)
		_, err := w.b.Engine().Indexes.SetUnique(w.Context(), cluster.UniqueNames())
		w.Must(err)
		w.Must(w.b.take(userKey(0), 1000))

		w.commitWithoutUnlock(taking(ada, 1), ada)
		expect(w, "a has missed the flag", len(w.guards()), 1)
		w.expectRefused("the taking", w.b.take(bob, 1))
	}},
	{"an index that has not passed its check is swept too", nil, func(w *world) {
		w.flag(cluster.UniqueNames())
		w.Must(w.a.take(userKey(0), 1000))
		time.Sleep(w.a.Engine().Cluster.Tenants.PermitLife() + moment)
		w.Must(w.a.take(userKey(1), 1001))

		slow := afterCheck(withLocksTaken(writing(values{ada: "{}"})), func() { time.Sleep(time.Second) })
		w.b.submit(w.Context(), slow)
		time.Sleep(moment)
		reads := w.a.count(on(ada))
		w.Must(w.a.take(bob, 2))
		expect(w, "calls on the locked key", reads.calls.Load(), 0)
	}},
}
