package engine_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ring"
)

// backups is a full backup with the incremental ones after it.
type backups struct {
	mark *coord.BackupMark // of the last one; nil: there is none
	all  map[string]coord.Version
}

// begin takes the mark for the next backup. It fails the test unless that can continue the
// last one.
func (b *backups) begin(t testing.TB, c *engine.Coordinator) *coord.BackupMark {
	t.Helper()
	start, err := c.BeginBackup(t.Context(), b.mark)
	if err != nil || start.Full != "" {
		t.Fatalf("begin a backup: %q, %v", start.Full, err)
	}
	return &start.Mark
}

// export adds a backup with a mark, and returns its keys.
func (b *backups) export(t testing.TB, c *engine.Coordinator, mark *coord.BackupMark) []string {
	t.Helper()
	found := map[string]coord.Version{}
	err := c.Export(t.Context(), coord.ExportRequest{Tenant: "shop", Since: b.mark}, func(p coord.ExportPage) error {
		for _, v := range p.Versions {
			found[v.Key] = v.Version
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if b.all == nil {
		b.all = map[string]coord.Version{}
	}
	for key, v := range found {
		if before := b.all[key]; v.Compare(&before.Head) > 0 {
			b.all[key] = v
		}
	}
	b.mark = mark
	return slices.Sorted(maps.Keys(found))
}

func (b *backups) add(t testing.TB, c *engine.Coordinator) []string {
	t.Helper()
	return b.export(t, c, b.begin(t, c))
}

// settled waits until all nodes hold the same versions.
func (c *cluster) settled(t testing.TB) {
	t.Helper()
	eventually(t, "all nodes hold the same", func() bool {
		var first []coord.SpanChecksums
		for _, n := range c.nodes {
			sums, err := n.Checksums(t.Context(), coord.ChecksumRequest{Spans: []ring.Span{ring.Everything()}})
			if err != nil {
				t.Fatal(err)
			}
			if first == nil {
				first = sums
			}
			if !slices.Equal(sums[0], first[0]) {
				return false
			}
		}
		return true
	})
}

// Incremental exports contain what has changed, and nothing else.
func TestIncrementalExport(t *testing.T) {
	t.Parallel()
	cluster := newCluster(t, 3)
	c := cluster.start(t, "c1", nil)
	fill(t, c)
	changeIf(t, c, "edited", "first")
	cluster.settled(t)
	var b backups
	if n := len(b.add(t, c)); n != 101 {
		t.Errorf("the full backup has %d keys, want 101", n)
	}
	if keys := b.add(t, c); len(keys) != 0 {
		t.Errorf("nothing has changed except %q", keys)
	}
	put(t, c, "k004", "new", coord.All)
	put(t, c, "k103", "created", coord.All)
	put(t, c, "k013", "created again", coord.All)
	remove(t, c, "k005", coord.All)
	changeIf(t, c, "edited", "second")
	if _, err := c.Write(t.Context(), coord.WriteRequest{Tenant: "shop", Key: "k006", TTL: time.Nanosecond, Level: coord.All}); err != nil {
		t.Fatal(err)
	}
	cluster.settled(t)
	if keys, want := b.add(t, c), []string{"edited", "k004", "k005", "k006", "k013", "k103"}; !slices.Equal(keys, want) {
		t.Errorf("changed keys are %q, want %q", keys, want)
	}
	remove(t, c, "k004", coord.All)
	cluster.settled(t)
	cluster.nodes["storage-2"].cut() // the others agree about what has not changed
	if keys, want := b.add(t, c), []string{"k004"}; !slices.Equal(keys, want) {
		t.Errorf("with a node down, changed keys are %q, want %q", keys, want)
	}
	sameVersions(t, b.all, exported(t, c))
}

// A version that only one node had during the previous backup, which did not see it, reaches a
// majority afterwards. Then that node is the only one of them that responds.
func TestIncrementalExportFindsLateVersions(t *testing.T) {
	t.Parallel()
	cluster := newCluster(t, 3)
	c := cluster.start(t, "c1", nil)
	put(t, c, "k", "old", coord.All)
	early, late, other := cluster.nodes["storage-1"], cluster.nodes["storage-2"], cluster.nodes["storage-3"]
	v := coord.Version{Head: held(t, early, "k"), Value: []byte("late")}
	v.Timestamp++
	apply := func(g *gate) {
		t.Helper()
		done := make(calls, 1)
		g.Replica.Do(&coord.Call{
			Kind: coord.CallApply, Intent: coord.IntentRepair, Keyspace: "shop", Key: "k", Token: ring.KeyToken("shop", "k"),
			Deadline: time.Now().Add(time.Minute), Version: v, Caller: done,
		})
		if call := <-done; call.Err != nil {
			t.Fatal(call.Err)
		}
	}
	apply(early)
	var b backups
	mark := b.begin(t, c)
	early.cut()
	b.export(t, c, mark)
	if got := string(b.all["k"].Value); got != "old" {
		t.Fatalf("the first backup has %q", got)
	}
	apply(late)
	early.mend()
	late.cut()
	if keys := b.add(t, c); len(keys) != 1 || string(b.all["k"].Value) != "late" {
		t.Errorf("the second backup has %q, and the value is %q, want that which came late", keys, b.all["k"].Value)
	}
	late.mend()
	other.cut()
	sameVersions(t, b.all, exported(t, c))
}

// Nodes fail at random, writes reach only some of them, and hints and repairs arrive whenever
// they can. Together the backups always contain what a full one would.
func TestIncrementalExportsMissNothing(t *testing.T) {
	t.Parallel()
	cluster := newCluster(t, 4)
	c := cluster.startHinted(t, "c1", nil)
	random := rand.New(rand.NewPCG(1, 2))
	write := func() {
		req := coord.WriteRequest{Tenant: "shop", Key: fmt.Sprint("k", random.IntN(200)), Value: []byte("v"), Level: coord.One}
		switch random.IntN(5) {
		case 0:
			req.Delete, req.Value = true, nil
		case 1:
			req.TTL = time.Millisecond
		}
		// A failed write may take effect later.
		_, _ = c.Write(t.Context(), req)
	}
	nodes := slices.Sorted(maps.Keys(cluster.nodes))
	var b backups
	for range 5 {
		for range 4 {
			down := cluster.nodes[nodes[random.IntN(len(nodes))]]
			down.cut()
			for range 20 {
				write()
			}
			if random.IntN(2) == 0 {
				b.add(t, c)
			}
			down.mend()
		}
		want := exported(t, c)
		b.add(t, c)
		for key, v := range want {
			if has := b.all[key]; has.Compare(&v.Head) < 0 {
				t.Fatalf("%s is %v in the backups, want %v", key, &has.Head, &v.Head)
			}
		}
	}
}

func TestBackupsThatMustBeFull(t *testing.T) {
	t.Parallel()
	cluster := newCluster(t, 4)
	grace := 30 * time.Hour
	c := cluster.start(t, "c1", func(o *engine.Options) { o.TombstoneGrace = grace })
	mark := new(backups).begin(t, c)
	// A jump of the clocks is noticed a few milliseconds later.
	reason := func(want string) {
		t.Helper()
		eventually(t, fmt.Sprintf("a backup is refused because %q", want), func() bool {
			start, err := c.BeginBackup(t.Context(), mark)
			return err == nil && strings.Contains(start.Full, want) && (want != "" || start.Full == "")
		})
	}
	cluster.ahead.Store(int64(grace - 2*time.Minute))
	reason("")
	cluster.ahead.Store(int64(grace))
	reason("deleted keys are remembered for 30h0m0s (tombstone_grace)")
	cluster.ahead.Store(-int64(time.Hour))
	reason("ahead of the cluster's clock")
	cluster.ahead.Store(0)
	reason("")

	elsewhere := new(backups).begin(t, newCluster(t, 4).start(t, "c1", nil))
	if start, err := c.BeginBackup(t.Context(), elsewhere); err != nil || !strings.Contains(start.Full, "other storage nodes") {
		t.Errorf("after a backup of another cluster: %q, %v", start.Full, err)
	}

	put(t, c, "k", "v", coord.All)
	b := backups{mark: mark}
	m, err := c.RemoveNode(t.Context(), "storage-4", coord.Removal{})
	if err != nil {
		t.Fatal(err)
	}
	completed(t, c, m)
	reason("storage nodes")
	// An export that the change has interrupted contains everything from there on.
	if keys := b.export(t, c, mark); !slices.Equal(keys, []string{"k"}) {
		t.Errorf("after the change the keys are %q", keys)
	}
}
