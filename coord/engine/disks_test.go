package engine_test

import (
	"testing"
	"time"
)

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
