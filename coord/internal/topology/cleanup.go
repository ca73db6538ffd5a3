package topology

import (
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// NeedsCleanup reports whether any member may still hold keys that belong to other nodes.
func NeedsCleanup(t *coord.Topology) bool {
	return slices.ContainsFunc(t.Nodes, func(n coord.StorageNode) bool {
		return n.CleanupEpoch != 0 && n.Status != coord.NodeInactive
	})
}

// SettledSince returns when the last migration ended.
func SettledSince(t *coord.Topology) (at time.Time) {
	for _, m := range t.Migrations {
		if m.EndedAt.After(at) {
			at = m.EndedAt
		}
	}
	return at
}

// NodesToClean lists the nodes that gain ranges in a migration and may still hold outdated keys of such ranges.
// The listed nodes must be cleaned up before the migration begins.
func NodesToClean(t *coord.Topology, m *coord.Migration) (nodes []string) {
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

// WithCleaned returns t with a note that a node has dropped the keys it does not own. epoch is the epoch in which the
// keys were dropped, and must still be current.
func WithCleaned(t *coord.Topology, id string, epoch uint64) (coord.Topology, error) {
	n := t.Node(id)
	if n == nil || t.Epoch != epoch {
		return coord.Topology{}, fmt.Errorf("%w: node %q was cleaned up at epoch %d, but the epoch is now %d",
			coord.ErrMigrationConflict, id, epoch, t.Epoch)
	}
	cleaned := *n
	cleaned.CleanupEpoch = 0
	cleaned.CleanupKeyspace = ""
	return WithNode(t, cleaned), nil
}

// markForCleanup records that the members, except the named one if any, may hold keys that belong to other nodes.
func markForCleanup(t *coord.Topology, except string) {
	for i := range t.Nodes {
		if n := &t.Nodes[i]; n.ID != except && n.Status != coord.NodeInactive {
			n.CleanupEpoch = t.Epoch
			n.CleanupKeyspace = ""
		}
	}
}

// markKeyspaceForCleanup is like markForCleanup for all members, but only keys of one keyspace have moved.
func markKeyspaceForCleanup(t *coord.Topology, keyspace string) {
	before := slices.Clone(t.Nodes)
	markForCleanup(t, "")
	for i, n := range before {
		othersAreClean := n.CleanupEpoch == 0 || n.CleanupKeyspace == keyspace
		if othersAreClean && n.Status != coord.NodeInactive {
			t.Nodes[i].CleanupKeyspace = keyspace
		}
	}
}
