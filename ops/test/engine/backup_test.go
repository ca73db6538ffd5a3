package engine_test

import (
	"errors"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/mutant"
)

func (w *world) beginBackup(previous *cluster.Backup) *cluster.Backup {
	b, err := cluster.BeginBackup(w.Context(), w.b.Engine(), previous)
	w.Must(err)
	expect(w, "the backup is incremental", b.Incremental, previous != nil)
	return b
}

// expectBackup finishes a backup, and compares its values.
func (w *world) expectBackup(b *cluster.Backup, want values) *cluster.Backup {
	w.Must(b.Finish(w.Context(), w.b.Engine()))
	expect(w, "the backup", fmt.Sprint(b.Values()), fmt.Sprint(want))
	return b
}

func (w *world) replicas(key string) (nodes []*cluster.Node) {
	x, err := w.b.Engine().KV.Explain(w.Context(), cluster.Tenant, key, coord.All)
	w.Must(err)
	for _, r := range x.Replicas {
		nodes = append(nodes, w.Node(r.Node.ID))
	}
	return nodes
}

// rejecting is a storage node that rejects some calls on its live keys.
type rejecting struct {
	coord.Replica
	matches match
}

func (r rejecting) Do(call *coord.Call) {
	if call.Snapshot == 0 && r.matches(call) {
		call.Finish(coord.ErrReplicaRejected)
		return
	}
	r.Replica.Do(call)
}

func rejectAt(n *cluster.Node, m match) { n.Intercept(rejecting{n.Store(), m}) }

// dieInCommit leaves the locks of a transaction, and its commit on only one node, which it returns.
// That node hides the record from all but backups, so the transaction will be aborted.
// The stale nodes miss the lock of x.
func (w *world) dieInCommit(req coord.TransactionRequest, stale ...*cluster.Node) *cluster.Node {
	for _, n := range stale {
		rejectAt(n, on("x"))
	}
	nodes := w.replicas(coord.RecordKey("c1/0"))
	_, err := w.a.transact(afterCheck(req, func() {
		for _, n := range nodes[1:] {
			rejectAt(n, func(c *coord.Call) bool { return !onRecord(c) || c.Kind == coord.CallApply })
		}
	}))
	w.a.reject(anyCall)
	w.expectFailure("transaction with a part of a commit", err, coord.ErrNoQuorum, coord.InDoubt)
	time.Sleep(moment)
	for _, n := range w.Nodes() {
		n.Intercept(n.Store())
	}
	rejectAt(nodes[0], onRecord)
	return nodes[0]
}

var backupScenarios = []scenario{
	{
		"a backup reads locks and records as they were",
		finds(mutant.LiveKeys, mutant.IgnoresRecord, mutant.LiveRecord, mutant.ReadsCache), func(w *world) {
			w.dieAfterCommit(transfer())
			b := w.beginBackup(nil)
			w.a.Crash()
			w.a.heal()
			w.a.Start()
			w.a.mustTransact(transfer())
			w.expectBackup(b, values{"x": "9", "y": "11"})
		},
	},
	{"a continued export keeps its verdicts", finds(mutant.VerdictTwice), func(w *world) {
		holder := w.dieInCommit(transfer())
		b := w.beginBackup(nil)
		holder.SetReach(cluster.Rejected)
		w.Must(b.Export(w.Context(), w.b.Engine(), 1))
		holder.SetReach(cluster.Up)
		w.expectBackup(b, values{"x": "10", "y": "10"})
	}},
	{"a snapshot is lost with the only copy of a commit that it has used", nil, func(w *world) {
		holder := w.dieInCommit(transfer())
		b := w.beginBackup(nil)
		w.Must(b.Export(w.Context(), w.b.Engine(), 1))
		holder.SetReach(cluster.Rejected)
		err := b.Finish(w.Context(), w.b.Engine())
		expect(w, fmt.Sprintf("the snapshot is lost (%v)", err), errors.Is(err, coord.ErrSnapshotLost), true)
	}},
	{"an incremental backup has the keys that are still locked", finds(mutant.SkipsLocked), func(w *world) {
		var full *cluster.Backup
		w.a.mustTransact(afterCheck(transfer(), func() {
			time.Sleep(moment)
			full = w.expectBackup(w.beginBackup(nil), values{"x": "10", "y": "10"})
			w.a.reject(on("x"))
		}))
		time.Sleep(moment)
		w.expectBackup(w.beginBackup(full), values{"x": "9", "y": "11"})
	}},
	{"a commit in a backup is aborted afterwards", finds(mutant.TrustsUndecided, mutant.DropsEmpty), func(w *world) {
		changes := values{"x": "9", "y": "11", "created": "new"}
		w.dieInCommit(writing(changes))
		full := w.expectBackup(w.beginBackup(nil), changes)
		w.a.Crash()
		w.CheckRestore(full, "copy")
		aborted := values{"x": "10", "y": "10", "created": ""}
		w.expectValues(aborted)
		_, err := full.Restore(w.Context(), w.b.Engine(), cluster.Tenant)
		w.Must(err)
		w.expectValues(aborted)
		w.expectBackup(w.beginBackup(full), values{"x": "10", "y": "10"})
	}},
	restoreBesideLock(0), restoreBesideLock(1), restoreBesideLock(2),
}

// restoreBesideLock restores the change of an undecided commit while its lock, which has the same ballot, is still
// there. One replica has missed the lock, and must not take the change in its place.
func restoreBesideLock(replica int) scenario {
	return scenario{
		fmt.Sprint("a restore applies no aborted change if the lock has missed replica ", replica), nil,
		func(w *world) {
			w.dieInCommit(transfer(), w.replicas("x")[replica])
			b := w.expectBackup(w.beginBackup(nil), values{"x": "9", "y": "11"})
			_, err := b.Restore(w.Context(), w.b.Engine(), cluster.Tenant)
			w.Must(err)
			w.expectValues(values{"x": "10", "y": "10"})
		},
	}
}
