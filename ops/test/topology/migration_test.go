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
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

var topologyKeys = flag.Int("topology.keys", 2000, "keys that tests of topology changes write")

// startWithSlowLeader starts a pair whose first coordinator leads. Until it is restarted, it
// needs about a minute to copy as many keys as a foreground writes, so that a test can
// interrupt it on a machine of any speed.
func startWithSlowLeader(t *testing.T, keys int, start func(id, listen, extra string) *harness.Process) *harness.Pair {
	t.Helper()
	slow := strings.Replace(harness.QuickMaintenance, "}", fmt.Sprintf("  bytes_per_second = %d\n}", max(keys*valueBytes/100, 1024)), 1)
	var leader *harness.Process
	return harness.StartPair(t, func(i int, listen string) *harness.Process {
		id := fmt.Sprint("coordinator-", i+1)
		if leader != nil {
			return start(id, listen, harness.QuickMaintenance)
		}
		leader = start(id, listen, slow)
		awaitLead(t, leader)
		return leader
	})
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
	stores := harness.StartProduction(t)
	p := startWithSlowLeader(t, *topologyKeys, func(id, listen, extra string) *harness.Process {
		return harness.StartFromText(t, stores.Config(id, listen, stores.RedisBlock(), extra))
	})
	f := startForeground(t, p.Coordinators, *topologyKeys)
	f.fill()
	survivor := p.Coordinators[1].Dial()
	joining := harness.StartStorage(t, "storage-4", t.TempDir(), "-sync=false")
	host, port := harness.SplitAddress(t, joining.GRPC)
	a, err := survivor.AddStorageNode(t.Context(), &pb.AddStorageNodeRequest{NodeId: "storage-4", Host: host, Port: port})
	if err != nil {
		t.Fatal(err)
	}
	awaitCopying(t, survivor, a.GetMigrationId())
	f.kill(0)
	killed := time.Now()
	m := harness.AwaitMigration(t, survivor, a.GetMigrationId(), "completed")
	t.Logf("completed %v after the leader was killed: %v", time.Since(killed).Round(time.Millisecond), m.GetProgress())
	// Reads would repair what the copy has missed, so the keys are counted first.
	checkShares(t, survivor, []string{"storage-1", "storage-2", "storage-3", "storage-4"}, *topologyKeys, 3)
	f.readAll(1)
}
