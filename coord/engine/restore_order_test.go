package engine_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
)

// restoreAndRead restores a backup of the key k, and checks the result and the value.
func restoreAndRead(t *testing.T, c *engine.Coordinator, backup map[string]coord.Version, result coord.ImportResult, value string) {
	t.Helper()
	if got := imported(t, c, backup); got != result {
		t.Errorf("restore of %q: %+v, want %+v", backup["k"].Value, got, result)
	}
	if got, err := get(t, c, "k", coord.All); err != nil || got != value {
		t.Fatalf("after the restore of %q the value is %q, %v; want %q", backup["k"].Value, got, err, value)
	}
}

// A version that is restored below a low-water mark or a promise gets a new ballot. That of a later
// backup must replace it all the same.
func TestBackupsAreRestoredInTheOrderOfTheirChanges(t *testing.T) {
	cluster := newCluster(t, 3)
	c := cluster.start(t, "c1", nil)
	cluster.raiseFloor(t, "k")
	backupAt := func(at int64) map[string]coord.Version {
		return map[string]coord.Version{"k": versionAt(at, fmt.Sprint(at))}
	}
	restoreAndRead(t, c, backupAt(1), coord.ImportResult{Written: 1}, "1")
	restoreAndRead(t, c, backupAt(3), coord.ImportResult{Written: 1}, "3")
	restoreAndRead(t, c, backupAt(2), coord.ImportResult{Kept: 1, Newer: 1}, "3")
	restoreAndRead(t, c, backupAt(3), coord.ImportResult{Kept: 1}, "3")
	restoreAndRead(t, c, backupAt(4), coord.ImportResult{Written: 1}, "4")
}

// The new ballot does not make the value newer than a change in the cluster that it came from.
func TestBackupOfARestoredClusterIsNotNewer(t *testing.T) {
	source, spare := newCluster(t, 3).start(t, "c1", nil), newCluster(t, 3)
	target := spare.start(t, "d1", nil)
	put(t, source, "k", "old", coord.All)
	old := exported(t, source)
	put(t, source, "k", "new", coord.All)
	spare.raiseFloor(t, "k")
	restoreAndRead(t, target, old, coord.ImportResult{Written: 1}, "old")
	restoreAndRead(t, source, exported(t, target), coord.ImportResult{Kept: 1, Newer: 1}, "new")
}

// A plain write that an update has preempted is newer than the update, although it was issued first.
func TestOutbidWriteIsNewerThanTheBackupOfTheEdit(t *testing.T) {
	cluster := newCluster(t, 3)
	issued, resume := make(chan struct{}), make(chan struct{})
	arrive := sync.OnceFunc(func() { close(issued) })
	for _, g := range cluster.nodes {
		g.Replica = delayedWrites{g.Replica, arrive, resume}
	}
	patient := func(o *engine.Options) { o.WriteTimeout = time.Minute }
	writer, editor := cluster.start(t, "c1", patient), cluster.start(t, "c2", nil)
	written := make(chan error, 1)
	go func() {
		_, err := writer.Write(t.Context(), coord.WriteRequest{Tenant: "shop", Key: "k", Value: []byte("written"), Level: coord.All})
		written <- err
	}()
	<-issued
	set := func(coord.State, time.Time) (coord.Mutation, any) {
		return coord.Mutation{Kind: coord.MutationSet, Value: []byte("edited")}, nil
	}
	if _, err := editor.Update(t.Context(), coord.UpdateRequest{Tenant: "shop", Key: "k", Update: set, Level: coord.All}); err != nil {
		t.Error(err)
	}
	before := exported(t, editor)
	close(resume)
	if err := <-written; err != nil {
		t.Fatal(err)
	}
	after := exported(t, editor)
	restoreAndRead(t, editor, before, coord.ImportResult{Kept: 1, Newer: 1}, "written")

	spare := newCluster(t, 3)
	target := spare.start(t, "d1", nil)
	spare.raiseFloor(t, "k")
	restoreAndRead(t, target, before, coord.ImportResult{Written: 1}, "edited")
	restoreAndRead(t, target, after, coord.ImportResult{Written: 1}, "written")
	restoreAndRead(t, target, before, coord.ImportResult{Kept: 1, Newer: 1}, "written")
}

// Of two writes with one timestamp, the higher writer wins, whoever proposed them again.
func TestRestoreBreaksTiesByTheFirstWriter(t *testing.T) {
	c := newCluster(t, 3).start(t, "c1", nil)
	winner, loser := versionAt(1, "winner"), versionAt(1, "loser")
	winner.Writer.ID, loser.Writer.ID = "b", "a"
	loser.History = loser.Repeated()
	loser.Timestamp, loser.Writer.ID = 2, "c"
	restoreAndRead(t, c, map[string]coord.Version{"k": winner}, coord.ImportResult{Written: 1}, "winner")
	restoreAndRead(t, c, map[string]coord.Version{"k": loser}, coord.ImportResult{Kept: 1, Newer: 1}, "winner")
}
