package topology

import (
	"errors"
	"testing"

	"github.com/pairdb/coordinator/coord"
)

func TestOnlyTheClustersOwnDisksMayHaveANewerVersion(t *testing.T) {
	ring := topologyOf("a", "b", "c")
	next := ring.ClusterVersion() + 1
	for name, c := range map[string]struct {
		id, uuid, cluster string
		want              error
	}{
		"a registered disk without tenants":     {"a", "uuid-a", "", nil},
		"a member that the store has forgotten": {"d", "uuid-d", ring.Cluster, nil},
		"a foreign node":                        {"d", "other", "", coord.ErrNodeInUse},
		"a foreign node that replaces a disk":   {"a", "other", "", coord.ErrNodeInUse},
	} {
		who := coord.NodeDescription{
			ID:       c.id,
			UUID:     c.uuid,
			Cluster:  c.cluster,
			Epoch:    next.FirstEpoch(),
			Supports: coord.ClusterVersions{Oldest: next - 1, Newest: next},
		}
		if err := CheckDescription(&ring, coord.StorageNode{ID: c.id}, who); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}
