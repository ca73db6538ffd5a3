//go:build ci || soak

package topology

import (
	"errors"
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

var topologyKeys = flag.Int("topology.keys", 2000, "keys that tests of topology changes write")

// startWithSlowLeader starts a cluster whose first coordinator leads. Until it is restarted, it
// needs about a minute to copy as many keys as fill writes, so that a test can
// interrupt it on a machine of any speed.
func startWithSlowLeader(t *testing.T, keys int, shape harness.Shape) *harness.Cluster {
	t.Helper()
	slow := strings.Replace(harness.QuickMaintenance,
		"}", fmt.Sprintf("  bytes_per_second = %d\n}", max(keys*valueBytes/100, 1024)), 1)
	c := harness.NewCluster(t, shape)
	leader := c.Coordinators[0]
	leader.Config += slow
	awaitLead(t, leader.Start().Process)
	for _, m := range c.Coordinators {
		m.Config = shape.Config + harness.QuickMaintenance
	}
	c.Start()
	return c
}

// awaitLead waits until a coordinator does the background work.
func awaitLead(t *testing.T, coordinator *harness.Process) {
	t.Helper()
	harness.Eventually(t, 20*time.Second, func() error {
		if harness.Metric(t, coordinator, "coordinator_maintenance_lease_held") != 1 {
			return errors.New("the coordinator does not lead")
		}
		return nil
	})
}

// awaitCopying waits until a migration has saved some progress, and has not ended.
func awaitCopying(t *testing.T, client pb.CoordinatorServiceClient, id string) {
	t.Helper()
	harness.Eventually(t, time.Minute, func() error {
		if m := harness.AwaitMigration(t, client, id, "in_progress"); m.GetProgress().GetPercentage() < 2 {
			return fmt.Errorf("the copy has not begun: %v", m)
		}
		return nil
	})
}

// The coordinator that leads a migration is killed during it. Another one
// continues.
func TestLeaseHolderDiesInMidMigration(t *testing.T) {
	t.Parallel()
	c := startWithSlowLeader(t, *topologyKeys, harness.Shape{
		Coordinators: 2, Nodes: 3, Join: true, Idempotency: "redis", Pool: 2, Config: harness.QuickTimeouts,
	})
	l := fill(c, *topologyKeys, valueBytes)
	survivor := c.Coordinators[1].Dial()
	joining := c.Apart().AddNode("storage-4").Start()
	host, port := harness.SplitAddress(t, joining.GRPC)
	a, err := survivor.AddStorageNode(t.Context(),
		&pb.AddStorageNodeRequest{NodeId: "storage-4", Host: host, Port: port})
	if err != nil {
		t.Fatal(err)
	}
	awaitCopying(t, survivor, a.GetMigrationId())
	c.Coordinators[0].Kill()
	killed := time.Now()
	m := harness.AwaitMigration(t, survivor, a.GetMigrationId(), "completed")
	t.Logf("completed %v after the leader was killed: %v", time.Since(killed).Round(time.Millisecond), m.GetProgress())
	// Reads would repair what the copy has missed, so the keys are counted first.
	grown := members(t, c.Nodes[1], []string{"storage-1", "storage-2", "storage-3", "storage-4"})
	checkShares(t, survivor, grown, *topologyKeys, 3)
	l.Check(once(c.Coordinators[1].Endpoint, client.All))
}
