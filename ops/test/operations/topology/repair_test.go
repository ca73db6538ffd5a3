//go:build soak

package topology

import (
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// startCluster starts one coordinator and three separate storage nodes.
func startCluster(t *testing.T, config string) *harness.Cluster {
	return harness.StartCluster(t, harness.Shape{Coordinators: 1, Nodes: 3, Embedded: true, Config: config})
}

// A node that comes back with an empty disk does not vote until its data is
// rebuilt, which needs no reads by clients.
func TestReplacedDiskIsRebuilt(t *testing.T) {
	t.Parallel()
	c := startCluster(t, harness.QuickMaintenance)
	client := c.Dial()
	load := fill(c, *topologyKeys, valueBytes)
	// What had no other replica is lost, and does not keep the rest from being rebuilt.
	_, err := client.CreateTenant(t.Context(), &pb.CreateTenantRequest{TenantId: "single", ReplicationFactor: 1})
	if err != nil {
		t.Fatal(err)
	}
	old := c.Nodes[0]
	old.Kill()
	began := time.Now()
	old.Dir = t.TempDir()
	old.Join = c.GRPC
	old.Start()
	var id string
	harness.Eventually(t, 30*time.Second, func() error {
		l, err := client.ListMigrations(t.Context(), &pb.ListMigrationsRequest{})
		if err == nil && len(l.GetMigrations()) == 0 {
			err = fmt.Errorf("no migration has begun")
		}
		if err == nil {
			id = l.GetMigrations()[len(l.GetMigrations())-1].GetMigrationId()
		}
		return err
	})
	harness.AwaitMigration(t, client, id, "completed")
	t.Logf("%d keys were rebuilt %v after the node was killed",
		*topologyKeys, time.Since(began).Round(time.Millisecond))
	harness.Eventually(t, 10*time.Second, func() error {
		l, err := client.ListStorageNodes(t.Context(), &pb.ListStorageNodesRequest{})
		if held := l.GetNodes()[0].GetKeysCount(); err == nil && held < int64(*topologyKeys) {
			err = fmt.Errorf("storage-1 holds %d keys", held)
		}
		return err
	})
	// It votes again: with another node dead, it completes the quorum.
	c.Nodes[1].Kill()
	load.Check(once(c.Endpoint, "quorum"))
}

// A replica that missed writes and lost its hints gets the writes without a
// client reading the keys, and the command repair reports it.
func TestReplicasConvergeWithoutReads(t *testing.T) {
	t.Parallel()
	c := startCluster(t, strings.Replace(harness.QuickMaintenance, `repair_interval = "2s"`, `repair_interval = "168h"
  hint_lifetime   = "1s"`, 1))
	client := c.Dial()
	c.Nodes[2].Kill()
	keys := *topologyKeys
	fill(c, keys, valueBytes)
	// The hints expire, so their ranges must be compared.
	harness.Eventually(t, time.Minute, func() error {
		s, err := client.GetStatus(t.Context(), &pb.GetStatusRequest{})
		if err != nil {
			return err
		}
		if n := s.GetNodes()[2]; n.GetHints() > 0 || n.GetDirtyRanges() == 0 {
			return fmt.Errorf("storage-3 is owed %d hints and %d ranges", n.GetHints(), n.GetDirtyRanges())
		}
		return nil
	})
	if out, _, code := c.Command("repair"); code != 1 ||
		harness.Metric(t, c.Coordinators[0].Process, "coordinator_repair_spans_skipped_total") == 0 {
		t.Errorf("a repair without storage-3 ended with %d, %q; want 1, and skipped ranges in the metrics", code, out)
	}
	c.Nodes[2].Start()
	began := time.Now()
	harness.Eventually(t, 2*time.Minute, func() error {
		l, err := client.ListStorageNodes(t.Context(), &pb.ListStorageNodesRequest{})
		if held := l.GetNodes()[2].GetKeysCount(); err == nil && held < int64(keys) {
			err = fmt.Errorf("storage-3 holds %d keys", held)
		}
		return err
	})
	t.Logf("%d keys were repaired %v after the node was back", keys, time.Since(began).Round(time.Millisecond))
	harness.Eventually(t, 30*time.Second, func() error {
		s, err := client.GetStatus(t.Context(), &pb.GetStatusRequest{})
		if err == nil && s.GetNodes()[2].GetDirtyRanges() > 0 {
			err = fmt.Errorf("storage-3 is still owed %d ranges", s.GetNodes()[2].GetDirtyRanges())
		}
		return err
	})
	out, errs, code := c.Command("repair")
	if code != 0 || !strings.Contains(out, "0 differed") {
		t.Errorf("repair of equal replicas: exit %d, %q, %q", code, out, errs)
	}
	c.Nodes[2].Kill()
	out, errs, code = c.Command("repair")
	if code != 1 || !strings.Contains(out, "did not respond") ||
		!strings.Contains(errs, "not all replicas were compared") {
		t.Errorf("repair with a dead node: exit %d, %q, %q", code, out, errs)
	}
}

var repairKeys = flag.Int("repair.keys", 20_000, "keys of which a test compares replicas")

// Comparing equal replicas transfers little data.
func TestEqualReplicasExchangeLittle(t *testing.T) {
	t.Parallel()
	c := startCluster(t, "maintenance {\n  repair_interval = \"168h\"\n}\n")
	keys := *repairKeys
	fill(c, keys, valueBytes)
	exchanged := func() (bytes float64) {
		for _, s := range c.Nodes {
			bytes += harness.Metric(t, s.Process, "storage_compared_bytes_total")
		}
		return bytes
	}
	harness.Eventually(t, 30*time.Second, func() error { // the third replica may be late
		l, err := c.Dial().ListStorageNodes(t.Context(), &pb.ListStorageNodesRequest{})
		for _, n := range l.GetNodes() {
			if n.GetKeysCount() != int64(keys)+1 {
				err = fmt.Errorf("%s holds %d keys", n.GetNodeId(), n.GetKeysCount())
			}
		}
		return err
	})
	before := exchanged()
	began := time.Now()
	out, errs, code := c.Command("repair")
	took := time.Since(began)
	if code != 0 || !strings.Contains(out, " 0 differed") {
		t.Errorf("repair of equal replicas: exit %d, %q, %q", code, out, errs)
	}
	data := float64(keys) * (valueBytes + float64(len(bulkKey(keys))))
	bytes := exchanged() - before
	t.Logf("comparing 3 replicas of %d keys took %v and exchanged %.0f bytes: "+
		"%.3f %% of one replica's %.1f MiB of keys and values",
		keys, took.Round(time.Millisecond), bytes, 100*bytes/data, data/(1<<20))
	if bytes == 0 || bytes > data*3/100 {
		t.Errorf("%.0f bytes were exchanged to compare %.0f bytes on each of three nodes", bytes, data)
	}
}
