package topology

import (
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/mutant"
)

// NeedsCleanup reports whether any node may hold keys that it does not own.
func NeedsCleanup(t *coord.Topology) bool {
	for i := range t.Nodes {
		if t.Nodes[i].CleanupEpoch != 0 && t.Nodes[i].Status != coord.NodeInactive {
			return true
		}
	}
	return false
}

// SettledSince returns when the last migration ended.
func SettledSince(t *coord.Topology) (at time.Time) {
	for i := range t.Migrations {
		if m := &t.Migrations[i]; m.EndedAt.After(at) {
			at = m.EndedAt
		}
	}
	return at
}

// NodesToClean lists the nodes that a migration gives ranges to, and that may
// still hold old keys of such ranges. They must be cleaned up before it begins.
func NodesToClean(t *coord.Topology, m *coord.Migration) (nodes []string) {
	if mutant.Planted == mutant.JoinWithoutCleanup {
		return nil
	}
	for i := range t.Nodes {
		n := &t.Nodes[i]
		gains := false
		switch m.Kind {
		case coord.MigrationAdd:
			gains = n.ID == m.Node
		case coord.MigrationRemove:
			gains = n.ID != m.Node && n.Status != coord.NodeInactive
		case coord.MigrationResize:
			gains = m.To > m.From && n.Status != coord.NodeInactive
		case coord.MigrationZones:
			gains = n.Status != coord.NodeInactive
		}
		if gains && n.CleanupEpoch != 0 {
			nodes = append(nodes, n.ID)
		}
	}
	return nodes
}

// WithCleaned returns t with a node marked as cleaned up. It fails if the epoch is no
// longer the one at which the node was cleaned up.
func WithCleaned(t *coord.Topology, id string, epoch uint64) (coord.Topology, error) {
	n := t.Node(id)
	if n == nil || t.Epoch != epoch {
		return coord.Topology{}, fmt.Errorf("%w: node %q was cleaned up at epoch %d, but the epoch is now %d", coord.ErrMigrationConflict, id, epoch, t.Epoch)
	}
	cleaned := *n
	cleaned.CleanupEpoch = 0
	return WithNode(t, cleaned), nil
}

// markForCleanup records that nodes may hold keys that they do not own.
func markForCleanup(t *coord.Topology, which func(*coord.StorageNode) bool) {
	for i := range t.Nodes {
		if n := &t.Nodes[i]; which(n) && n.Status != coord.NodeInactive {
			n.CleanupEpoch = t.Epoch
		}
	}
}
