package pebble

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/pairdb/coordinator/backends/pebble/internal/journal"
	"github.com/pairdb/coordinator/backends/pebble/internal/snapshot"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
	"github.com/pairdb/coordinator/ring"
)

func exportRequest(keyspace string, of, since coord.NodeMark) coord.SnapshotRequest {
	return coord.SnapshotRequest{Keyspace: keyspace, Limit: 100, Snapshot: of.Snapshot, Since: since.At}
}

func exportToEnd(t *testing.T, n *Node, req coord.SnapshotRequest) (found []coord.Position, pages int) {
	t.Helper()
	return readToEnd(t, n, &req, &req.After)
}

// shrinkJournal gives a node that has just started a journal for about 25 keys.
func shrinkJournal(n *Node) { n.journal.Journal = journal.New(n.clock.incarnation, 1200) }

// journalRun is a random history of writes and backups on one node.
type journalRun struct {
	*rand.Rand
	t         *testing.T
	node      *Node
	timestamp int64
}

// change writes, deletes, locks or drops a few keys. Pairs of keys share a token.
func (r *journalRun) change(most int) {
	for range r.IntN(most + 1) {
		r.timestamp++
		key := r.IntN(40)
		done := make(finished, 1)
		call := coord.Call{
			Kind: coord.CallApply, Intent: coord.IntentRepair, Version: testVersion(r.timestamp, nil), Caller: done,
			Keyspace: fmt.Sprint("t", r.IntN(3)), Key: fmt.Sprint(key), Token: -ring.Token(key / 2),
		}
		switch r.IntN(6) {
		case 0:
			call.Version.Tombstone = true
		case 1:
			call.Version.History = new(coord.Head).Changed(call.Version.Ballot(), 0)
			call.Version.Lock = &coord.Lock{Record: "r", Since: 1}
		case 2:
			head := call
			head.Kind = coord.CallHead
			r.node.Do(&head)
			if held := (<-done).Held; held.Exists() {
				call.Kind = coord.CallDrop
				call.Version = held
			}
		}
		r.node.Do(&call)
		if err := (<-done).Err; err != nil {
			r.t.Fatal(err)
		}
	}
}

// walk finds the keys of an export without the journal.
func (r *journalRun) walk(req coord.SnapshotRequest) (found []coord.Position) {
	add := func(at coord.Position, rec *record) (more bool, err error) {
		if at.Keyspace == req.Keyspace && (rec.stored.After(req.Since) || rec.head.Lock != nil) {
			found = append(found, at)
		}
		return true, nil
	}
	must.Succeed(r.t, r.node.snapshots.Read(req.Snapshot, func(snap *snapshot.Snapshot) error {
		rest := coord.ScanRequest{Span: ring.Everything(), After: req.After}
		return r.node.records.walk(r.t.Context(), snap, rest, add)
	}))
	return found
}

// export compares an export with a plain walk, while keys change. It may begin late or end early.
func (r *journalRun) export(req coord.SnapshotRequest) (complete bool) {
	if r.IntN(8) == 0 {
		req.After = &coord.Position{Token: -ring.Token(r.IntN(20)), Keyspace: req.Keyspace}
	}
	want := r.walk(req)

	var got []coord.Position
	for r.IntN(20) != 0 {
		req.Limit = 1 + r.IntN(8)
		page, err := ask(r.t, r.node, req)
		if err != nil {
			r.t.Fatal(err)
		}
		for _, item := range page.Items {
			got = append(got, item.Position)
		}
		if page.Next == nil {
			if !slices.Equal(got, want) {
				r.t.Fatalf("snapshot %d: got %v, want %v", req.Snapshot, got, want)
			}
			return true
		}
		req.After = page.Next
		r.change(1)
	}
	return false
}

func TestJournalListsWhatAScanLists(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		opts := NodeOptions{MemoryBytes: MinMemoryBytes}
		r := &journalRun{Rand: rand.New(rand.NewPCG(1, 2)), t: t, node: openTestNode(t, opts)}
		shrinkJournal(r.node)
		marks := []coord.NodeMark{{}}
		var open int
		var exports, misses uint64

		for id := 1; id <= 600; id++ {
			r.change(4)
			if id%100 == 0 {
				misses += r.node.Stats().Snapshots.JournalMisses
				r.node = reopen(t, r.node)
				shrinkJournal(r.node)
				open = 0
			}
			if open == 2 {
				r.node.snapshots.End(marks[id-2].Snapshot)
				open--
			}
			mark, _ := takeSnapshot(t, r.node, coord.SnapshotID(id), coord.NodeMark{})
			r.node.journal.NoteBase(marks[id-1].At)
			marks = append(marks, mark)
			open++

			for range 3 {
				of := id - r.IntN(open)
				since := max(of-1-r.IntN(3), 0)
				if r.export(exportRequest(fmt.Sprint("t", r.IntN(3)), marks[of], marks[since])) {
					exports++
				}
			}
		}
		t.Logf("the journal has missed %d of %d exports", misses, exports)
		if misses < exports/50 || misses > exports*9/10 {
			t.Error("too few exports have used one of the two ways")
		}
	})
}

func TestWhatOverflowsTheJournal(t *testing.T) {
	for name, c := range map[string]struct {
		key    func(i int) string
		misses uint64
	}{
		"many keys": {func(i int) string { return fmt.Sprint(i) }, 1},
		"hot keys":  {func(i int) string { return fmt.Sprint(i % 10) }, 0},
		"leases":    {func(i int) string { return coord.LeaseKey(fmt.Sprint(i)) }, 0},
	} {
		virtualtime.Test(t, func(t *testing.T) {
			n := openTestNode(t, NodeOptions{})
			shrinkJournal(n)
			base := rememberedMark(t, n, 1)
			mark, _ := takeSnapshot(t, n, 2, base)
			exportToEnd(t, n, exportRequest("t", mark, coord.NodeMark{}))
			for i := range 200 {
				mustApply(t, n, c.key(i), testVersion(int64(i+1), nil))
			}
			synctest.Wait() // The journal merges in the background.

			mark, _ = takeSnapshot(t, n, 3, base)
			exportToEnd(t, n, exportRequest("t", mark, base))
			if got := n.Stats().Snapshots.JournalMisses; got != c.misses {
				t.Errorf("%s: got %d misses, want %d", name, got, c.misses)
			}
		})
	}
}

func TestTooManyChangedKeyspacesAreUnknown(t *testing.T) {
	for format, count := range map[string]int{"%d": 70_000, "%0200d": 6000} {
		j := journal.New(1, 1<<20)
		for i := range count {
			j.Add(&coord.Position{Keyspace: fmt.Sprintf(format, i), Key: "k"}, new(coord.Head), 2)
		}
		j.Add(&coord.Position{Keyspace: "last", Key: "k"}, new(coord.Head), 3)

		if _, known := j.ChangedKeyspaces(coord.Moment{Incarnation: 1, Clock: 1}); known {
			t.Errorf("%d keyspaces are known", count)
		}
		if got, _ := j.ChangedKeyspaces(coord.Moment{Incarnation: 1, Clock: 2}); !slices.Equal(got, []string{"last"}) {
			t.Errorf("got %d keyspaces, want the last one", len(got))
		}
	}
}

func TestSkippedTenantOutlastsAnOverflow(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := openTestNode(t, NodeOptions{})
		shrinkJournal(n)
		full, _ := takeSnapshot(t, n, 1, coord.NodeMark{})
		exportToEnd(t, n, exportRequest("t", full, coord.NodeMark{}))
		for i := range 30_000 { // Some of these keyspaces share the record of evictions with "t".
			n.journal.Add(&coord.Position{Keyspace: fmt.Sprint(i), Key: "k"}, new(coord.Head), full.At.Clock+1)
		}
		synctest.Wait()

		base := rememberedMark(t, n, 2)
		skipped, _ := takeSnapshot(t, n, 3, base)
		mustApply(t, n, "k", testVersion(1, nil))
		mark, _ := takeSnapshot(t, n, 4, base)
		keys, _ := exportToEnd(t, n, exportRequest("t", mark, skipped))
		if misses := n.Stats().Snapshots.JournalMisses; misses != 0 || len(keys) != 1 {
			t.Errorf("got %v with %d misses, want one key and no miss", keys, misses)
		}
	})
}
