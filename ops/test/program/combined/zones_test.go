//go:build ci || soak

package combined

import (
	"fmt"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

func TestClusterFoundedByBlocksUsesZones(t *testing.T) {
	t.Parallel()
	var blocks string
	for _, name := range []string{"a", "b"} {
		// The node's own attempts to join lead nowhere, so its block comes first.
		node := harness.StartStorage(t, name, t.TempDir(), "-zone", name, "-join", harness.FreeAddress(t))
		blocks += fmt.Sprintf("storage_node %q { address = %q }\n", name, node.GRPC)
	}
	p := harness.StartConfigured(t, "c1", t.TempDir(), blocks)
	p.AwaitNodes(2, harness.StartTimeout)

	list, err := p.Dial().ListStorageNodes(t.Context(), &pb.ListStorageNodesRequest{})
	must.Succeed(t, err)
	for _, node := range list.GetNodes() {
		if node.GetPlacedZone() != node.GetNodeId() {
			t.Errorf("placement does not use the zone of %v", node)
		}
	}
}
