package engine_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/backends/pebble"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
)

func TestNodes(t *testing.T) {
	cluster := newCluster(t, 3)
	c := cluster.start(t, "c1", nil)
	node := coord.StorageNode{ID: "storage-1", Host: "127.0.0.2", Port: 2, VirtualNodes: 32}
	epoch := c.Status(t.Context()).Epoch
	if _, err := c.AddNode(t.Context(), node); err != nil || c.Status(t.Context()).Epoch != epoch {
		t.Errorf("the same node at a new address: %v, epoch %d, was %d", err, c.Status(t.Context()).Epoch, epoch)
	}
	states, err := c.Nodes(t.Context())
	if err != nil || len(states) != 3 || states[0].Host != "127.0.0.2" {
		t.Errorf("nodes %+v, %v", states, err)
	}
	if _, err := c.RemoveNode(t.Context(), "storage-9", coord.Removal{}); !errors.Is(err, coord.ErrNodeNotFound) {
		t.Errorf("removal of an unknown node: %v", err)
	}
	if _, err := c.RemoveNode(t.Context(), "storage-1", coord.Removal{}); !errors.Is(err, coord.ErrNodeInUse) {
		t.Errorf("removal below the replication factor: %v", err)
	}
	// The same data directory under another id would be counted twice.
	cluster.nodes["twin"] = cluster.nodes["storage-1"]
	if _, err := c.AddNode(t.Context(), coord.StorageNode{ID: "twin", Host: "h", Port: 1, VirtualNodes: 1}); !errors.Is(err, coord.ErrNodeInUse) {
		t.Errorf("one data directory under two ids: %v", err)
	}
	delete(cluster.nodes, "twin")
	put(t, c, "k", "v", coord.All)
	extra, err := pebble.OpenNode(pebble.NodeOptions{ID: "storage-4", Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { extra.Close() })
	cluster.nodes["storage-4"] = &gate{Replica: extra}
	begun, err := c.AddNode(t.Context(), coord.StorageNode{ID: "storage-4", Host: "h", Port: 1, VirtualNodes: 32})
	if err != nil {
		t.Fatal(err)
	}
	completed(t, c, begun)
	// A new disk under a known id must not vote until its data is rebuilt.
	wiped, err := pebble.OpenNode(pebble.NodeOptions{ID: "storage-2", Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { wiped.Close() })
	lost := cluster.nodes["storage-2"]
	cluster.nodes["storage-2"] = &gate{Replica: wiped}
	other := coord.StorageNode{ID: "storage-2", Host: "h", Port: 2, VirtualNodes: 32}
	if _, err = c.AddNode(t.Context(), other); !errors.Is(err, coord.ErrNodeInUse) {
		t.Errorf("another disk under the id of a node that is alive: %v", err)
	}
	lost.cut()
	if begun, err = c.AddNode(t.Context(), other); err != nil {
		t.Fatal(err)
	}
	completed(t, c, begun)
	if v, err := get(t, c, "k", coord.All); v != "v" || err != nil {
		t.Errorf("read at all once the disk is rebuilt: %q, %v", v, err)
	}
}

// If too few nodes are left to rebuild a lost node's data, a forced removal is
// rejected, unless data loss is accepted. A removal that has already begun
// continues once data loss is accepted.
func TestForcedRemovalWithTooFewLeft(t *testing.T) {
	cluster := newCluster(t, 5)
	c := cluster.start(t, "c1", nil)
	for i := range 50 {
		put(t, c, fmt.Sprint(i), "v", coord.All)
	}
	force := func(node string, acceptLoss bool) (coord.Migration, error) {
		return c.RemoveNode(t.Context(), node, coord.Removal{Force: true, AcceptLoss: acceptLoss})
	}
	// One node is lost, and a second one while the first one's data is
	// rebuilt.
	begun := cluster.beginForced(t, c, "storage-5")
	cluster.nodes["storage-4"].cut()
	cluster.release()
	for deadline := time.Now().Add(20 * time.Second); ; time.Sleep(time.Millisecond) {
		now, err := c.Migration(t.Context(), begun.ID)
		if err != nil || !now.EndedAt.IsZero() || time.Now().After(deadline) {
			t.Fatalf("forced removal with too few left: %s, waiting for %q, %v", now.Status, now.Waiting, err)
		}
		if strings.Contains(now.Waiting, "required replicas responded to the scan") {
			break
		}
	}
	if _, err := force("storage-5", false); !errors.Is(err, coord.ErrMigrationConflict) {
		t.Errorf("forced again: %v", err)
	}
	if err := c.CancelMigration(t.Context(), begun.ID); !errors.Is(err, coord.ErrMigrationConflict) {
		t.Errorf("cancel of a forced removal: %v", err)
	}
	epoch := c.Status(t.Context()).Epoch
	again, err := force("storage-5", true)
	if err != nil || again.ID != begun.ID {
		t.Fatalf("consent: migration %q, %v; want %q", again.ID, err, begun.ID)
	}
	if now := c.Status(t.Context()).Epoch; now <= epoch {
		t.Errorf("quorums have changed, the epoch has not: %d, was %d", now, epoch)
	}
	completed(t, c, begun)
	for i := range 50 { // nothing was lost, because one replica had it
		if v, err := get(t, c, fmt.Sprint(i), coord.Quorum); v != "v" || err != nil {
			t.Errorf("key %d once it is rebuilt: %q, %v", i, v, err)
		}
	}
	// One of the four members is known not to respond.
	cluster.nodes["storage-3"].cut()
	if _, err := force("storage-4", false); !errors.Is(err, coord.ErrNodeInUse) || !strings.Contains(err.Error(), "accept_data_loss") {
		t.Errorf("removal that could not end: %v", err)
	}
	if begun, err = force("storage-4", true); err != nil {
		t.Fatal(err)
	}
	completed(t, c, begun)
}

// beginForced cuts a node off, starts its forced removal, and stops the copy
// before its first key.
func (c *cluster) beginForced(t *testing.T, coordinator *engine.Coordinator, node string) coord.Migration {
	t.Helper()
	c.nodes[node].cut()
	for _, g := range c.nodes {
		g.hold()
	}
	begun, err := coordinator.RemoveNode(t.Context(), node, coord.Removal{Force: true})
	if err != nil {
		t.Fatal(err)
	}
	for deadline := time.Now().Add(10 * time.Second); ; time.Sleep(time.Millisecond) {
		now, err := coordinator.Migration(t.Context(), begun.ID)
		if err != nil || time.Now().After(deadline) {
			t.Fatalf("forced removal has not begun: %+v, %v", now, err)
		}
		if now.Status == coord.MigrationInProgress {
			return begun
		}
	}
}

func (c *cluster) release() {
	for _, g := range c.nodes {
		g.release()
	}
}

// If data loss is accepted during a copy, that copy must not be mistaken for a
// finished one.
func TestConsentWhileCopying(t *testing.T) {
	cluster := newCluster(t, 5)
	c := cluster.start(t, "c1", nil)
	for i := range 50 {
		put(t, c, fmt.Sprint(i), "v", coord.All)
	}
	begun := cluster.beginForced(t, c, "storage-5")
	if _, err := c.RemoveNode(t.Context(), "storage-5", coord.Removal{Force: true, AcceptLoss: true}); err != nil {
		t.Fatal(err)
	}
	cluster.release()
	completed(t, c, begun)
	if ended, err := c.Migration(t.Context(), begun.ID); err != nil || ended.Keys == 0 {
		t.Errorf("it ended after %d keys, %v", ended.Keys, err)
	}
}

func TestRebuildKnowsHowManyKeysItCopies(t *testing.T) {
	cluster, spare := newCluster(t, 3), newCluster(t, 1).nodes["storage-1"]
	c := cluster.start(t, "c1", func(o *engine.Options) {
		connect := o.Connect
		o.Connect = func(n coord.StorageNode) (coord.Replica, error) {
			if n.Port == 2 {
				return spare, nil
			}
			return connect(n)
		}
	})
	const keys = 100
	for i := range keys {
		put(t, c, fmt.Sprint(i), "value", coord.All)
	}
	var estimate atomic.Int64 // the first one
	spare.scan = func(ctx context.Context, r coord.ScanRequest) (coord.ScanPage, error) {
		m, _ := c.RunningMigration()
		estimate.CompareAndSwap(0, m.Total)
		return spare.Replica.Scan(ctx, r)
	}
	cluster.nodes["storage-1"].down.Store(&coord.ErrReplicaUnavailable)
	m, err := c.AddNode(t.Context(), coord.StorageNode{ID: "storage-1", Host: "127.0.0.1", Port: 2, VirtualNodes: 32})
	if err != nil {
		t.Fatal(err)
	}
	completed(t, c, m)
	if got := estimate.Load(); got != keys {
		t.Errorf("the estimate is %d keys, want %d", got, keys)
	}
}

// One node that does not respond must not keep the generations of the others from being
// recorded, because older copies of their disks could not be recognised.
func TestGenerationsAreRecordedBesideAHangingNode(t *testing.T) {
	t.Parallel()
	cluster := newCluster(t, 3)
	cluster.nodes["storage-1"].hangs.Store(true)
	cluster.start(t, "c1", nil)
	recorded := func() bool {
		topology, err := cluster.metadata.Topology(t.Context())
		return err == nil && len(topology.Nodes) == 3 && topology.Nodes[1].Generation > 0 && topology.Nodes[2].Generation > 0
	}
	for end := time.Now().Add(time.Minute); !recorded(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("no generation was recorded")
		}
	}
}
