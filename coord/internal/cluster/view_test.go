package cluster

import (
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/topology"
)

// What a coordinator knows about the disk of a member ends with the membership, even if the
// coordinator has missed the removal. Otherwise it would take the disk for an older copy.
func TestMissedRemovalEndsWhatIsKnownOfADisk(t *testing.T) {
	c := &Cluster{retired: make(chan struct{})}
	defer c.background.Wait()
	defer close(c.retired)
	c.options.Connect = func(coord.StorageNode) (coord.Replica, error) { return idleReplica{}, nil }
	c.view.Store(new(View))
	adopt := func(next coord.Topology) *Peer {
		t.Helper()
		if err := c.applyTopology(next); err != nil {
			t.Fatal(err)
		}
		return c.view.Load().Peers["a"]
	}
	n := coord.StorageNode{ID: "a", UUID: "uuid-a", Host: "h", Port: 1, VirtualNodes: 8}
	member := topology.WithMember(&coord.Topology{}, n)
	p := adopt(member)
	p.Disk.know(27)
	updated := topology.WithNode(&member, *member.Node("a"))
	if same := adopt(updated); same.Disk.Generation() != 27 {
		t.Errorf("during the membership, generation %d is known, want 27", same.Disk.Generation())
	}
	gone := coord.Topology{Version: updated.Version + 1, Epoch: updated.Epoch + 1, Gone: []string{"a"}}
	if again := adopt(topology.WithMember(&gone, n)); again.Disk.Generation() != 0 {
		t.Errorf("after the return, generation %d is known, want none", again.Disk.Generation())
	}
}
