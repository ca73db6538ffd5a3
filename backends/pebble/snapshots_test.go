package pebble

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

func takeSnapshot(t *testing.T, n *Node, id coord.SnapshotID, base coord.NodeMark) (coord.NodeMark, coord.Lineage) {
	t.Helper()
	at, err := coord.Ask(t.Context(), n, coord.Header{Epoch: 1}, coord.HoldRequest{Snapshot: id, Limit: time.Second})
	delta, released := ask(t, n, coord.ReleaseRequest{Snapshot: id, Base: base})
	if err := errors.Join(err, released); err != nil {
		t.Fatal(err)
	}
	return coord.NodeMark{Snapshot: id, At: at}, delta.Lineage
}

func rememberedMark(t *testing.T, n *Node, id coord.SnapshotID) coord.NodeMark {
	t.Helper()
	mark, _ := takeSnapshot(t, n, id, coord.NodeMark{})
	if _, err := ask(t, n, coord.CloseSnapshotRequest{Mark: mark, Remember: true}); err != nil {
		t.Fatal(err)
	}
	return mark
}

// wantSnapshotRead reads from a snapshot, which also keeps the snapshot from being idle.
func wantSnapshotRead(t *testing.T, n *Node, id coord.SnapshotID, want error) {
	t.Helper()
	err := do(n, &coord.Call{Kind: coord.CallRead, Keyspace: "t", Key: "k", Snapshot: id}).Err
	if !errors.Is(err, want) {
		t.Errorf("read of snapshot %d: got error %v, want %v", id, err, want)
	}
}

func TestHoldHasAnUpperLimit(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := openTestNode(t, NodeOptions{})
		if _, err := ask(t, n, coord.HoldRequest{Snapshot: 1, Limit: time.Minute}); err != nil {
			t.Fatal(err)
		}
		mustApply(t, n, "k", testVersion(1, nil))
		got := n.Stats().Snapshots
		want := (coord.SnapshotStats{Taken: 1, Lost: 1, Paused: coord.MaxHoldTime})
		if got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
	})
}

func TestIdleSnapshotsEnd(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := openTestNode(t, NodeOptions{})
		for id := range coord.SnapshotID(coord.MaxSnapshots) {
			takeSnapshot(t, n, id+1, coord.NodeMark{})
			time.Sleep(2 * time.Second)
		}
		wantSnapshotRead(t, n, 1, nil)
		takeSnapshot(t, n, 100, coord.NodeMark{})
		wantSnapshotRead(t, n, 2, coord.ErrSnapshotLost)
		time.Sleep(coord.SnapshotIdleTime - time.Second)
		wantSnapshotRead(t, n, 1, nil)
		time.Sleep(2 * time.Second)
		wantSnapshotRead(t, n, 1, nil)
		wantSnapshotRead(t, n, 100, coord.ErrSnapshotLost)
	})
}

func TestSnapshotsOnAFillingDisk(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		disk := testDisk(900 * mib)
		n := openTestNode(t, NodeOptions{MinFreeBytes: 100 * mib, FS: disk})
		leave := func(free uint64) {
			setFree(disk, free*mib)
			time.Sleep(2 * measureEvery)
		}
		takeSnapshot(t, n, 1, coord.NodeMark{})
		leave(210)
		wantSnapshotRead(t, n, 1, nil)
		leave(190)
		wantSnapshotRead(t, n, 1, coord.ErrSnapshotLost)
		mustApply(t, n, "k", testVersion(1, nil))

		leave(99)
		base := rememberedMark(t, n, 2)
		if _, lineage := takeSnapshot(t, n, 3, base); lineage != coord.LineageIntact {
			t.Errorf("a full disk has the lineage %d", lineage)
		}
		leave(90)
		wantSnapshotRead(t, n, 3, nil)
	})
}

func TestCopyOfADiskKnowsOnlyEarlierMarks(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		disk := vfs.NewCrashableMem()
		n := openTestNode(t, NodeOptions{FS: disk, Sync: true})
		earlier := rememberedMark(t, n, 1)
		copied := openTestNode(t, NodeOptions{FS: disk.CrashClone(vfs.CrashCloneCfg{}), Sync: true})
		later := rememberedMark(t, n, 2)
		time.Sleep(time.Second) // The clock of the copy passes the later mark.
		for mark, want := range map[coord.NodeMark]coord.Lineage{
			earlier: coord.LineageIntact, later: coord.LineageUnknown,
		} {
			if _, got := takeSnapshot(t, copied, mark.Snapshot+10, mark); got != want {
				t.Errorf("mark %d: got lineage %d, want %d", mark.Snapshot, got, want)
			}
		}
	})
}

func TestDropOfDamageEndsSnapshots(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		disk := vfs.NewMem()
		n := openTestNode(t, NodeOptions{FS: disk, ScrubPeriod: time.Second})
		check := func(_ any, err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		fillKeyspace(t, n, "t", 1000)
		check(nil, n.db.Flush())
		base := rememberedMark(t, n, 1)
		takeSnapshot(t, n, 2, base)
		tables, err := n.db.SSTables()
		check(nil, err)
		table := slices.Concat(tables...)[0]
		f, err := disk.OpenReadWrite(disk.PathJoin("node", table.BackingSSTNum.String()+".sst"),
			vfs.WriteCategoryUnspecified)
		check(nil, err)
		check(f.WriteAt([]byte("damaged"), int64(table.Size*2/3)))
		check(nil, f.Close())
		time.Sleep(3 * time.Second)
		who, err := n.Describe(t.Context())
		check(nil, err)
		check(coord.Ask(t.Context(), n, coord.Header{Epoch: 1}, coord.DiscardRequest{Spans: who.Damaged}))
		wantSnapshotRead(t, n, 2, coord.ErrSnapshotLost)
		if _, lineage := takeSnapshot(t, n, 3, base); lineage != coord.LineageUnknown {
			t.Errorf("got lineage %d after dropping %v", lineage, who.Damaged)
		}
	})
}
