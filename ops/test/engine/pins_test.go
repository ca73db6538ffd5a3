package engine_test

import (
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/mutant"
)

// In these scenarios, a backup has a new key whose creation is in doubt, and fails afterwards.
var pinScenarios = []scenario{
	{"a chain forgets a failed write that a transaction has deleted unseen", finds(mutant.IgnoresPins), func(w *world) {
		holder := onMinority(w, func() error { return w.b.write("d/1", "failed", 0) })
		w.b.heal()
		full := w.expectBackup(w.beginBackup(nil), values{"d/1": "failed", "x": "10", "y": "10"})

		rejectAt(holder, func(c *coord.Call) bool { return c.Key == "d/1" && c.Kind != coord.CallApply })
		w.a.mustTransact(writing(values{"d/1": "", "x": "10"}))
		holder.Intercept(holder.Store())
		time.Sleep(placeholderTime)

		chain := w.expectBackup(w.beginBackup(full), values{"x": "10", "y": "10"})
		w.CheckRestore(chain, "copy")
	}},
	{"a chain forgets the new key of an aborted commit", finds(mutant.SnapshotPinsNothing), func(w *world) {
		abortAfterBackup(w, func() {})
	}},
	{"a chain forgets that key although all nodes restart", finds(mutant.RestartUnpins), func(w *world) {
		abortAfterBackup(w, func() {
			for _, node := range w.Nodes() {
				node.Restart()
			}
			time.Sleep(cluster.TombstoneGrace / 5) // Garbage collection runs, and the next backup can be incremental.
		})
	}},
}

// abortAfterBackup checks that no restore has a key which an aborted transaction would have created.
// meanwhile runs right after the abort.
func abortAfterBackup(w *world, meanwhile func()) {
	changes := values{"x": "9", "y": "11", "created": "new"}
	aborted := values{"x": "10", "y": "10", "created": ""}
	w.dieInCommit(writing(changes))
	full := w.expectBackup(w.beginBackup(nil), changes)

	w.a.Crash()
	w.expectValues(aborted)
	meanwhile()
	time.Sleep(placeholderTime)

	chain := w.expectBackup(w.beginBackup(full), values{"x": "10", "y": "10"})
	w.CheckRestore(chain, "copy")

	_, err := full.Restore(w.Context(), w.b.Engine(), cluster.Tenant)
	w.Must(err)
	w.expectValues(aborted)

	holdsKey := func(n *cluster.Node) bool { return new(n.Head("created")).Exists() }
	w.Until("the placeholder is collected", func() bool { return !slices.ContainsFunc(w.Nodes(), holdsKey) })
}
