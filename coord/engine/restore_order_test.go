package engine_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// restoreAndRead restores a backup of the key k, and checks the result and the value.
func restoreAndRead(
	t *testing.T, e *engine.Coordinator, backup map[string]coord.Version, result coord.ImportResult, value string,
) {
	t.Helper()
	if got := imported(t, e, backup); got != result {
		t.Errorf("restore of %q: %+v, want %+v", backup["k"].Value, got, result)
	}
	if got, err := get(t, e, "k", coord.All); err != nil || got != value {
		t.Fatalf("after the restore of %q the value is %q, %v; want %q", backup["k"].Value, got, err, value)
	}
}

// A version that is restored below a low-water mark or a promise gets a new ballot. That of a later
// backup must replace it all the same.
func TestBackup_BackupsAreRestoredInTheOrderOfTheirChanges(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		e := start(c, nil)
		raiseLowWaterMark(t, c, "k")
		backupAt := func(at int64) map[string]coord.Version {
			return map[string]coord.Version{"k": versionAt(at, fmt.Sprint(at))}
		}
		restoreAndRead(t, e, backupAt(1), coord.ImportResult{Written: 1}, "1")
		restoreAndRead(t, e, backupAt(3), coord.ImportResult{Written: 1}, "3")
		restoreAndRead(t, e, backupAt(2), coord.ImportResult{Kept: 1, Newer: 1}, "3")
		restoreAndRead(t, e, backupAt(3), coord.ImportResult{Kept: 1}, "3")
		restoreAndRead(t, e, backupAt(4), coord.ImportResult{Written: 1}, "4")
	})
}

// The new ballot does not make the value newer than a change in the cluster that it came from.
func TestBackup_BackupOfARestoredClusterIsNotNewer(t *testing.T) {
	run(t, func(t *testing.T) {
		source := start(newCluster(t, 3), nil)
		spare := newCluster(t, 3)
		target := start(spare, nil)
		put(t, source, "k", "old", coord.All)
		old := exported(t, source)
		put(t, source, "k", "new", coord.All)
		raiseLowWaterMark(t, spare, "k")
		restoreAndRead(t, target, old, coord.ImportResult{Written: 1}, "old")
		restoreAndRead(t, source, exported(t, target), coord.ImportResult{Kept: 1, Newer: 1}, "new")
	})
}

// A plain write that an update has preempted is newer than the update, although it was issued first.
func TestBackup_PreemptedWriteIsNewerThanTheBackupOfTheUpdate(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		issued := make(chan struct{})
		arrive := sync.OnceFunc(func() { close(issued) })
		release := holdIf(t, func(call *coord.Call) bool {
			plain := call.Kind == coord.CallApply && call.Intent == coord.IntentWrite
			if plain {
				arrive()
			}
			return plain
		}, c.Nodes()...)
		patient := func(o *engine.Options) { o.WriteTimeout = time.Minute }
		writer := start(c, patient)
		updater := start(c, nil)
		written := make(chan error, 1)
		go func() {
			_, err := writer.KV.Write(t.Context(), coord.Free{}, coord.WriteRequest{
				Tenant: cluster.Tenant, Key: "k", Value: []byte("written"), Level: coord.All,
			})
			written <- err
		}()
		<-issued
		set := func(coord.State, time.Time) (coord.Mutation, any) {
			return coord.Mutation{Kind: coord.MutationSet, Value: []byte("edited")}, nil
		}
		_, err := updater.Writes.Update(t.Context(), coord.Free{}, coord.UpdateRequest{
			Tenant: cluster.Tenant, Key: "k", Update: set, Level: coord.All,
		})
		if err != nil {
			t.Error(err)
		}
		before := exported(t, updater)
		release()
		if err := <-written; err != nil {
			t.Fatal(err)
		}
		after := exported(t, updater)
		restoreAndRead(t, updater, before, coord.ImportResult{Kept: 1, Newer: 1}, "written")

		spare := newCluster(t, 3)
		target := start(spare, nil)
		raiseLowWaterMark(t, spare, "k")
		restoreAndRead(t, target, before, coord.ImportResult{Written: 1}, "edited")
		restoreAndRead(t, target, after, coord.ImportResult{Written: 1}, "written")
		restoreAndRead(t, target, before, coord.ImportResult{Kept: 1, Newer: 1}, "written")
	})
}

// Of two writes with one timestamp, the higher writer wins, whoever proposed them again.
func TestBackup_RestoreBreaksTiesByTheFirstWriter(t *testing.T) {
	run(t, func(t *testing.T) {
		e := start(newCluster(t, 3), nil)
		winner := versionAt(1, "winner")
		loser := versionAt(1, "loser")
		winner.Writer.ID = "b"
		loser.Writer.ID = "a"
		loser.History = loser.Repeated()
		loser.Timestamp = 2
		loser.Writer.ID = "c"
		restoreAndRead(t, e, map[string]coord.Version{"k": winner}, coord.ImportResult{Written: 1}, "winner")
		restoreAndRead(t, e, map[string]coord.Version{"k": loser}, coord.ImportResult{Kept: 1, Newer: 1}, "winner")
	})
}
