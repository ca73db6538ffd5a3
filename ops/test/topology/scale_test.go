//go:build ci || soak

package topology

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// A StatefulSet becomes smaller and larger again. The last node keeps its volume.
func TestStorageNodesAreScaled(t *testing.T) {
	t.Parallel()
	c := harness.StartConfigured(t, "coordinator-1", t.TempDir(), harness.QuickMaintenance)
	join := func(i int, dir string) *harness.Process {
		return harness.StartStorage(t, fmt.Sprint("storage-", i), dir, "-join", c.GRPC)
	}
	members := func(want int) {
		t.Helper()
		harness.Eventually(t, time.Minute, func() error {
			if out, said, _ := c.Command("node", "list"); strings.Count(out, " active ") != want {
				return fmt.Errorf("want %d active nodes\n%s%s", want, out, said)
			}
			return nil
		})
	}
	for i := range 3 {
		join(i, t.TempDir())
	}
	volume := t.TempDir()
	last := join(3, volume)
	members(4)
	client := c.Dial()
	if _, err := client.CreateTenant(t.Context(), &pb.CreateTenantRequest{TenantId: "default"}); err != nil {
		t.Fatal(err)
	}
	writeAll := func(value string) {
		t.Helper()
		for i := range 50 {
			if err := harness.Write(t, client, fmt.Sprint("key-", i), value, "all"); err != nil {
				t.Fatal(err)
			}
		}
	}
	writeAll("old")

	if out, said, code := c.Command("node", "scale-down", "storage", "3"); code != 0 || out != "removed storage-3\n" {
		t.Fatalf("exit %d\n%s%s", code, out, said)
	}
	members(3)
	last.Terminate()
	writeAll("new")

	join(3, volume)
	members(4)
	for i := range 50 {
		if value, err := harness.Read(t, client, fmt.Sprint("key-", i), "one"); value != "new" {
			t.Errorf("key-%d is %q, %v", i, value, err)
		}
	}
	// Three replicas need three nodes.
	if _, said, code := c.Command("node", "scale-down", "storage", "2"); code != 1 || !strings.Contains(said, "2 nodes would be left") || !strings.Contains(said, "removed before that: storage-3") {
		t.Errorf("exit %d, %s", code, said)
	}
}
