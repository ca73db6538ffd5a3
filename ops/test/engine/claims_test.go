package engine_test

import (
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/mutant"
)

// slowScans fills the folder, and makes each scan of a last many round trips, like that of a large range.
func slowScans(w *world) {
	w.Fill("d/", 10, "a")
	w.a.scanTime.Store(int64(moment))
}

// expectUnclaimed checks that a write does not wait for a claim, which would make it ask the replicas again.
func expectUnclaimed(w *world, key string) {
	time.Sleep(moment / 10) // The end of a claim takes a round trip.
	heads := w.b.count(on(key, coord.CallHead))
	defer heads.lift()
	w.b.put(key, "b")
	if n := heads.calls.Load(); n > 3 {
		w.Errorf("a write of %s has asked for %d versions, want at most one from each replica", key, n)
	}
}

var claimScenarios = []scenario{
	{"an undisturbed listing claims nothing", finds(mutant.ClaimsUndisturbed), func(w *world) {
		slowScans(w)
		w.a.list(folder(everything))
		expect(w, "scans with a claim", w.a.claimingScans.Load(), 0)
	}},
	{"the claim on a range ends with the listing", finds(mutant.KeepsClaims), func(w *world) {
		slowScans(w)
		stop := repeat(w, 1, func(int) error { return w.b.write("d/1", "b", 0) })
		defer stop()
		w.a.list(folder(everything))
		expect(w, "the listing has made a claim", w.a.claimingScans.Load() > 0, true)
		expectUnclaimed(w, "d/2")
	}},
	{"the claim on a key ends with a slow reader", finds(mutant.KeepsClaims), func(w *world) {
		w.a.delay(on("x"), moment)
		stop := repeat(w, 1, func(int) error { return w.b.write("x", "b", 0) })
		defer stop()
		w.a.mustTransact(snapshot("x", "y"))
		expectUnclaimed(w, "y")
	}},
	{
		"neither many listings nor a writer in their range starve", finds(mutant.ClaimsUndisturbed, mutant.NoClaims),
		func(w *world) {
			const readers = 24
			slowScans(w)

			var inside, outside, listings atomic.Int64
			write := func(key string, done *atomic.Int64) func(int) error {
				return func(int) error {
					defer done.Add(1)
					defer time.Sleep(moment / 10)
					return w.b.write(key, "b", 0)
				}
			}
			stopInside := repeat(w, 1, write("d/1", &inside))
			stopOutside := repeat(w, 1, write("x", &outside))
			stopReaders := repeat(w, readers, func(int) error {
				time.Sleep(time.Duration(w.Rand.Int64N(int64(4 * moment))))
				defer listings.Add(1)
				w.a.list(folder(everything))
				return nil
			})
			time.Sleep(60 * moment)
			stopReaders()
			stopInside()
			stopOutside()

			if 5*inside.Load() < outside.Load() || listings.Load() < 5*readers {
				w.Errorf("%d writes in the range, %d outside it, and %d listings; want a fifth, and 5 for each reader",
					inside.Load(), outside.Load(), listings.Load())
			}
		},
	},
}
