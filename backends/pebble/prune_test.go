package pebble

import (
	"errors"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/pairdb/coordinator/backends/pebble/internal/snapshot"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
	"github.com/pairdb/coordinator/ring"
)

func prunedTopology() coord.TopologyID {
	return coord.TopologyID{Cluster: "c", Epoch: coord.ClusterVersion4.FirstEpoch() + 1, Version: 1}
}

// recordTenant gives a node prunedTopology and a tenant's record.
func recordTenant(t *testing.T, n *Node, r coord.TenantRecord) {
	t.Helper()
	must.Value(n.Catalog(t.Context(), coord.CatalogRequest{
		TopologyID: prunedTopology(), Topology: []byte("{}"), Tenants: []coord.TenantRecord{r},
	}))(t)
}

// pruneToEnd prunes the keyspace "t", and returns the number of dropped keys.
func pruneToEnd(t *testing.T, n *Node, req coord.PruneRequest) (dropped int64) {
	t.Helper()
	req.Topology = prunedTopology()
	for req.Keyspace = "t"; req.Keyspace == "t"; {
		resp := must.Value(ask(t, n, req))(t)
		if resp.Dropped > maxPruneDrops {
			t.Errorf("one step has dropped %d keys", resp.Dropped)
		}
		dropped += resp.Dropped
		req.Keyspace = resp.Keyspace
		req.Start = resp.Start
	}
	return dropped
}

// tableReads counts the bytes that are read from the tables of a disk.
type tableReads struct {
	vfs.FS
	bytes atomic.Int64
}

func (d *tableReads) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := d.FS.Open(name, opts...)
	if err != nil {
		return nil, err
	}
	return tableReader{f, d}, nil
}

type tableReader struct {
	vfs.File
	disk *tableReads
}

func (f tableReader) ReadAt(b []byte, offset int64) (int, error) {
	f.disk.bytes.Add(int64(len(b)))
	return f.File.ReadAt(b, offset)
}

func TestPruneReadsNoValues(t *testing.T) {
	const keys, size = 2000, 1024
	for name, req := range map[string]coord.PruneRequest{
		"a deleted tenant": {Deleted: true},
		"half of the ring": {Spans: []ring.Span{{Last: 1 << 63}}},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				disk := &tableReads{FS: vfs.NewMem()}
				n := openTestNode(t, NodeOptions{FS: disk})
				synctest.Wait()
				random := rand.NewChaCha8([32]byte{})
				kept := 0
				for i := range keys {
					value := make([]byte, size)
					_, _ = random.Read(value)
					mustApply(t, n, userKey(i), testVersion(1, value))
					if i%4 == 0 {
						mustApply(t, n, userKey(i), deletion(2))
					}
					if !req.Selects(plainToken("t", userKey(i))) {
						kept++
					}
				}
				recordTenant(t, n, coord.TenantRecord{ID: "t", Deleted: req.Deleted})
				must.Succeed(t, n.db.Compact(t.Context(), []byte{0}, []byte{0xff}, false))
				n.records.cache.Reset(false)
				synctest.Wait()

				disk.bytes.Store(0)
				pruneToEnd(t, n, req)
				const valueBytes = keys * size * 3 / 4
				got := disk.bytes.Load()
				t.Logf("read %d bytes, beside %d bytes of values", got, valueBytes)
				if got == 0 || got > valueBytes/10 {
					t.Error("want only the index to be read")
				}
				left, _ := scanToEnd(t, n, coord.ScanRequest{Span: ring.Everything(), Limit: coord.MaxScanPage})
				counts := []int{len(left), nameEntries(t, n), indexEntries(t, n), int(n.tree.Totals().Keys)}
				if slices.Min(counts) != kept || slices.Max(counts) != kept {
					t.Errorf("the records, both indexes and the tree have %v keys, want %d", counts, kept)
				}
			})
		})
	}
}

func TestPruneWithoutHeadsOnAFullDisk(t *testing.T) {
	disk := testDisk(900 * mib)
	n := openTestNode(t, NodeOptions{FS: disk, MinFreeBytes: 64 * mib})
	const keys = 3 * maxPruneLookups
	fillKeyspace(t, n, "t", keys)
	others := fillKeyspace(t, n, "t2", 10)
	setFree(disk, 32*mib) // A full disk keeps the node from adding the heads.
	must.Succeed(t, n.space.Measure())
	voidHeads(t, n)

	recordTenant(t, n, coord.TenantRecord{ID: "t", Deleted: true})
	dropped := pruneToEnd(t, n, coord.PruneRequest{Deleted: true})
	left, _ := scanToEnd(t, n, coord.ScanRequest{Span: ring.Everything(), Limit: coord.MaxScanPage})
	if dropped != keys || !slices.Equal(left, others) || n.names.Heads.Complete() {
		t.Errorf("%d keys were dropped, %d are left; heads complete: %t", dropped, len(left), n.names.Heads.Complete())
	}
}

func TestWrongPruneDropsNothing(t *testing.T) {
	n := openTestNode(t, NodeOptions{})
	recordTenant(t, n, coord.TenantRecord{ID: "t", Since: 5})
	fillKeyspace(t, n, "t", 10)
	right := coord.PruneRequest{
		Topology: prunedTopology(), Keyspace: "t", Spans: []ring.Span{ring.Everything()}, Since: 5,
	}
	for name, spoil := range map[string]func(*coord.PruneRequest){
		"no epoch":            func(r *coord.PruneRequest) { r.Topology.Epoch = 0 },
		"no keyspace":         func(r *coord.PruneRequest) { r.Keyspace = "" },
		"no spans":            func(r *coord.PruneRequest) { r.Spans = nil },
		"overlapping spans":   func(r *coord.PruneRequest) { r.Spans = slices.Repeat(r.Spans, 2) },
		"an older epoch":      func(r *coord.PruneRequest) { r.Topology.Epoch-- },
		"another cluster":     func(r *coord.PruneRequest) { r.Topology.Cluster = "other" },
		"another ring":        func(r *coord.PruneRequest) { r.Topology.Ring++ },
		"an older factor":     func(r *coord.PruneRequest) { r.Since-- },
		"an unknown deletion": func(r *coord.PruneRequest) { r.Deleted = true },
	} {
		req := right
		spoil(&req)
		if _, err := ask(t, n, req); n.Stats().Keys != 10 {
			t.Fatalf("a request with %s has dropped keys; error %v", name, err)
		}
	}
	if _, err := n.Ask(t.Context(), coord.Header{Generation: 1 << 62}, right); n.Stats().Keys != 10 {
		t.Fatalf("a request for a newer disk has dropped keys; error %v", err)
	}
	if dropped := pruneToEnd(t, n, right); dropped != 10 {
		t.Errorf("the right request has dropped %d keys, want 10", dropped)
	}
}

func TestPrunedTombstoneLeavesItsMarks(t *testing.T) {
	n := openTestNode(t, NodeOptions{})
	before := rememberedMark(t, n, 1)
	mustApply(t, n, "k", deletion(7))
	after := rememberedMark(t, n, 2)
	pruneToEnd(t, n, coord.PruneRequest{Spans: []ring.Span{ring.Everything()}})

	if got := read(n, "k"); got.Held.Exists() || got.LowWaterMark != 7 {
		t.Errorf("got %s and the low-water mark %d, want no version and 7", &got.Held.Head, got.LowWaterMark)
	}
	for mark, want := range map[coord.NodeMark]coord.Lineage{
		before: coord.LineageCollected, after: coord.LineageIntact,
	} {
		if got := must.Value(snapshot.Lineage(n.db, mark))(t); got != want {
			t.Errorf("backup %d has the lineage %v, want %v", mark.Snapshot, got, want)
		}
	}
}

func TestDeletedTenantGetsNoNewKeys(t *testing.T) {
	n := openTestNode(t, NodeOptions{})
	recordTenant(t, n, coord.TenantRecord{ID: "t", Generation: 1})
	n = reopen(t, n)
	if err := apply(n, "late", testVersion(1, nil)).Err; !errors.Is(err, errTenantDeleted) {
		t.Errorf("a late write got the error %v", err)
	}
	fillKeyspace(t, n, coord.TenantKeyspace("t", 1), 1)
}
