//go:build ci || soak

package topology

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

// A StatefulSet becomes smaller and larger again. The last node keeps its volume.
func TestStorageNodesAreScaled(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, harness.Shape{
		Coordinators: 1, Join: true, Embedded: true, Config: harness.QuickMaintenance,
		NodeFlags: []string{"-sync=true"},
	})
	for i := range 4 {
		c.AddNode(fmt.Sprint("storage-", i))
	}
	c.Start()
	client := c.Dial()
	last := c.Nodes[3]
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
	c.AwaitNodes(3, time.Minute)
	last.Terminate()
	writeAll("new")

	last.Start()
	c.AwaitNodes(4, time.Minute)
	for i := range 50 {
		if value, err := harness.Read(t, client, fmt.Sprint("key-", i), "one"); value != "new" {
			t.Errorf("key-%d is %q, %v", i, value, err)
		}
	}
	// Three replicas need three nodes.
	_, said, code := c.Command("node", "scale-down", "storage", "2")
	if code != 1 || !strings.Contains(said, "2 nodes would be left") ||
		!strings.Contains(said, "removed before that: storage-3") {
		t.Errorf("exit %d, %s", code, said)
	}
}
