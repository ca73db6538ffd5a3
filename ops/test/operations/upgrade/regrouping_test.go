//go:build soak

package upgrade

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// TestUpgradeAndRegrouping upgrades six machines, and regroups them by new zones. No operation fails, the history
// is linearizable, and the backups of each stage restore.
func TestUpgradeAndRegrouping(t *testing.T) {
	if *oldProgram == "" {
		t.Skip("needs -upgrade.old")
	}
	c := harness.StartCluster(t, harness.Shape{Combined: 6, Pool: 2, Program: *oldProgram})
	store(t, c.Endpoint)
	l := harness.NewLoad(t)
	all := c.All().Client(client.Options{IdempotentWrites: true})
	l.Run(workers, 50*time.Millisecond, l.Registers(all, 500), l.Increments(all), l.Transfers(all, 200))

	place := t.TempDir()
	var moments []string
	backUp := func() {
		l.Await(20, time.Minute)
		c.Run("put", "backups", fmt.Sprint(len(moments)))
		t.Log(c.Run("backup", "-out", place))
		moments = append(moments, time.Now().Format(time.RFC3339Nano))
	}
	backUp()

	for _, m := range c.Nodes {
		m.Stop()
		m.Launcher = []string{harness.Program()}
		m.Start()
		l.Await(20, time.Minute)
	}
	finish(c, c.Coordinators[0])
	spoilGroups(c)
	awaitOutput(c, "Regrouping the storage nodes would help", "status")
	backUp()
	backUp()

	t.Log(c.Run("node", "zones", "-plan"))
	before := l.Done.Load()
	began := time.Now()
	c.Run("node", "zones", "-apply")
	awaitZones(c)
	t.Logf("%d operations ran during the regrouping, which took %v", l.Done.Load()-before, time.Since(began))
	backUp()
	backUp()
	l.Check(all)
	checkStored(t, all, false)

	// The chains before and after the regrouping each end with an incremental backup.
	for _, last := range []int{2, 4} {
		dev := harness.StartDev(t, "-data", t.TempDir())
		t.Log(dev.Run("restore", place, "-at", moments[last]))
		checkRestored(t, dev)
		dev.Expect(0, fmt.Sprint(last), "get", "backups")
	}

	// Between builds of one cluster version, the finish changes nothing, and the first chain continues across it.
	list := c.Run("backup", "list", place)
	if n := strings.Count(list, "incremental"); n < 2 || n > 3 {
		t.Errorf("want two or three incremental backups:\n%s", list)
	}
}

// spoilGroups records three zones, so that two members of each group share one.
func spoilGroups(c *harness.Cluster) {
	admin := c.Coordinators[0].Dial()
	nodes := must.Value(admin.ListStorageNodes(c.T.Context(), &pb.ListStorageNodesRequest{}))(c.T).Nodes
	slices.SortFunc(nodes, func(a, b *pb.StorageNodeInfo) int { return strings.Compare(a.Group, b.Group) })
	for i, n := range nodes {
		moved := &pb.AddStorageNodeRequest{NodeId: n.NodeId, Host: n.Host, Port: n.Port, Zone: fmt.Sprint("zone-", i/2)}
		must.Value(admin.AddStorageNode(c.T.Context(), moved))(c.T)
	}
}

// awaitZones waits until the replicas are placed by the recorded zones.
func awaitZones(c *harness.Cluster) {
	admin := c.Coordinators[0].Dial()
	pending := func(n *pb.StorageNodeInfo) bool { return n.PlacedZone != n.Zone }
	harness.Eventually(c.T, 30*time.Minute, func() error {
		listed, err := admin.ListStorageNodes(c.T.Context(), &pb.ListStorageNodesRequest{})
		if slices.ContainsFunc(listed.GetNodes(), pending) {
			harness.Pause(c.T.Context(), time.Second)
			return fmt.Errorf("the zones are not applied: %v", listed)
		}
		return err
	})
}

// awaitOutput repeats a command until it prints a text.
func awaitOutput(c *harness.Cluster, text string, args ...string) {
	harness.Eventually(c.T, 30*time.Minute, func() error {
		if stdout, stderr, _ := c.Command(args...); !strings.Contains(stdout, text) {
			harness.Pause(c.T.Context(), time.Second)
			return fmt.Errorf("%q does not print %q:\n%s%s", args, text, stdout, stderr)
		}
		return nil
	})
}
