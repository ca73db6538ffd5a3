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

// Writes that a dead node misses become hints, which status and metrics show. They are delivered
// when the node is back, without clients reading the keys. They survive a restart of
// the coordinator.
func TestHintBacklogIsReplayed(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	p := &harness.Pair{T: t, Coordinators: []*harness.Process{harness.StartConfigured(t, "coordinator-1", dir, "")}}
	for i := range 3 {
		p.Storage = append(p.Storage, harness.StartStorage(t, fmt.Sprintf("storage-%d", i+1), t.TempDir(), "-join", p.Coordinators[0].GRPC, "-sync=false"))
	}
	c := p.Coordinators[0]
	client := c.Dial()
	harness.Eventually(t, harness.StartTimeout, func() error {
		_, err := client.CreateTenant(t.Context(), &pb.CreateTenantRequest{TenantId: "default"})
		return err
	})
	harness.Eventually(t, harness.StartTimeout, func() error { return harness.Write(t, client, "warm", "up", "all") })
	dead := p.Storage[2]
	dead.Kill()
	const keys = 200
	for i := range keys {
		if err := harness.Write(t, client, fmt.Sprint("k", i), "v", "quorum"); err != nil {
			t.Fatal(err)
		}
	}
	owed := func(c *harness.Process) int64 {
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
	if code := c.Terminate(); code != 0 {
		t.Errorf("exit %d", code)
	}
	c = harness.StartConfiguredAt(t, "coordinator-1", dir, c.GRPC, "")
	p.Coordinators[0] = c
	if n := owed(c); n != keys {
		t.Errorf("after a restart of the coordinator storage-3 is owed %d hints, want %d", n, keys)
	}
	p.Storage[2] = harness.Start(t, harness.ServingLine, "storage", "-id", "storage-3", "-data", dead.Dir, "-listen", dead.GRPC, "-sync=false")
	harness.Eventually(t, 30*time.Second, func() error {
		if n := owed(c); n != 0 {
			return fmt.Errorf("storage-3 is owed %d hints", n)
		}
		return nil
	})
	for i := range keys {
		if err := p.Converged(fmt.Sprint("k", i)); err != nil {
			t.Fatal(err)
		}
	}
}
