package topology

import (
	"reflect"
	"slices"
	"strings"

	"github.com/pairdb/coordinator/coord"
)

// CheckStep returns a coord.ErrInvariant unless a step may follow t. Every step must pass before it is stored. Writing
// a topology back to a store that has gone back in time is no step.
func CheckStep(t *coord.Topology, step *coord.TopologyStep) error {
	next := &step.Next
	switch {
	case t.Cluster != "" && (next.Cluster != t.Cluster || (t.Store != "" && next.Store != t.Store)):
		return coord.Invariant("topology %d names another cluster or metadata store", next.Version)
	case next.Epoch < t.Epoch:
		return coord.Invariant("topology %d lowers the epoch from %d to %d", next.Version, t.Epoch, next.Epoch)
	case !slices.IsSortedFunc(next.Nodes, func(a, b coord.StorageNode) int { return strings.Compare(a.ID, b.ID) }):
		return coord.Invariant("the nodes of topology %d are not sorted", next.Version)
	case step.Resize != nil && next.TenantsEpoch <= t.Epoch:
		return coord.Invariant("topology %d changes a replication factor, but cached tenants stay valid", next.Version)
	}

	// Nodes tell rings apart only by their epochs. Two quorums under one epoch need not intersect.
	if next.Epoch == t.Epoch && !sameQuorums(t, next) {
		return coord.Invariant("topology %d changes quorums within epoch %d", next.Version, t.Epoch)
	}

	if err := checkGroups(next); err != nil {
		return err
	}

	current := next.Current()
	for i := range next.Migrations {
		m := &next.Migrations[i]
		if m.Status == coord.MigrationInProgress && m != current {
			return coord.Invariant("migrations %s and %s are both in progress", current.ID, m.ID)
		}
		if before := t.Migration(m.ID); before != nil && !before.EndedAt.IsZero() && m.Status != before.Status {
			return coord.Invariant("migration %s had ended as %s, and is now %s", m.ID, before.Status, m.Status)
		}
	}
	return checkDrain(t, next)
}

// sameQuorums reports whether two topologies give each key the same replicas, on the same disks, with the same votes.
func sameQuorums(t, next *coord.Topology) bool {
	for _, n := range t.Nodes {
		if n.UUID == "" || RemovedByForce(t, n.ID) {
			continue // Learning a UUID replaces no disk, and WithLostDisk only takes a vote away.
		}
		if later := next.Node(n.ID); later != nil && isMember(n) && later.UUID != n.UUID {
			return false
		}
	}
	return slices.Equal(t.RingNodes(), next.RingNodes()) &&
		reflect.DeepEqual(votesOf(t.Current()), votesOf(next.Current()))
}

func isMember(n coord.StorageNode) bool { return n.Status != coord.NodeInactive }

// votesOf returns only the fields of a running migration that decide quorums. The argument may be nil.
func votesOf(m *coord.Migration) coord.Migration {
	if m == nil {
		return coord.Migration{}
	}
	return coord.Migration{
		ID: m.ID, Kind: m.Kind, Node: m.Node, Keyspace: m.Keyspace, To: m.To, Zones: m.Zones, Groups: m.Groups,
		AcceptLoss: m.AcceptLoss, AlsoLost: m.AlsoLost, Partial: m.Partial, Damaged: m.Damaged, Copied: m.Copied,
	}
}
