//go:build soak

package topology

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// Writes that a dead node misses become hints, which status and metrics show. A restart of the
// coordinator leaves only their ranges, which are repaired without clients reading the keys.
func TestHintBacklogIsReplayed(t *testing.T) {
	t.Parallel()
	cluster := startCluster(t, "")
	c := cluster.Coordinators[0]
	dead := cluster.Nodes[2]
	client := c.Dial()
	dead.Kill()
	const keys = 200
	for i := range keys {
		if err := harness.Write(t, client, fmt.Sprint("k", i), "v", "quorum"); err != nil {
			t.Fatal(err)
		}
	}
	owed := func(c *harness.Member) int64 {
		resp, err := c.Dial().GetStatus(t.Context(), &pb.GetStatusRequest{})
		if err != nil {
			t.Fatal(err)
		}
		for _, n := range resp.GetNodes() {
			if n.GetNode().GetNodeId() == "storage-3" {
				return n.GetHints()
			}
		}
		return -1
	}
	if n := owed(c); n != keys {
		t.Errorf("storage-3 is owed %d hints, want %d", n, keys)
	}
	if out, _, _ := c.Command("status"); !strings.Contains(out, fmt.Sprint(keys)) {
		t.Errorf("status does not show what is owed:\n%s", out)
	}
	c.Restart()
	dead.Start()
	cluster.AwaitCaughtUp(time.Minute)
	for i := range keys {
		if err := cluster.Converged(fmt.Sprint("k", i)); err != nil {
			t.Fatal(err)
		}
	}
}
