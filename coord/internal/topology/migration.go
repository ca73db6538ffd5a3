package topology

import (
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/pairdb/coordinator/coord"
)

// NextVersion returns a copy of t with the next version, to be changed.
func NextVersion(t *coord.Topology) coord.Topology {
	n := *t
	n.Version++
	if n.Cluster == "" {
		// A new cluster has the oldest version. The store may be empty because it was lost, and
		// an epoch of a newer version would upgrade the old cluster's nodes without any check.
		n.Cluster, n.Epoch = uuid.NewString(), max(n.Epoch, coord.OldestClusterVersion.FirstEpoch())
	}
	n.Nodes = slices.Clone(t.Nodes)
	n.Gone = slices.Clone(t.Gone)
	n.Migrations = slices.Clone(t.Migrations)
	return n
}

func compareNodeID(n coord.StorageNode, id string) int {
	switch {
	case n.ID < id:
		return -1
	case n.ID > id:
		return 1
	}
	return 0
}

func setNode(t *coord.Topology, n coord.StorageNode) {
	at, found := slices.BinarySearchFunc(t.Nodes, n.ID, compareNodeID)
	if found {
		t.Nodes[at] = n
	} else {
		n.Joined = t.Version
		t.Nodes = slices.Insert(t.Nodes, at, n)
	}
}

func dropNode(t *coord.Topology, id string) {
	t.Nodes = slices.DeleteFunc(t.Nodes, func(n coord.StorageNode) bool { return n.ID == id })
	if at, found := slices.BinarySearch(t.Gone, id); !found {
		t.Gone = slices.Insert(t.Gone, at, id)
	}
}

// WithMember returns t with another member, in one step and without a copy.
// This is correct only while every tenant has more replicas than there are
// members, and every quorum includes a member. Each key then only gains
// replicas. Quorums depend on the replication factor, so they still intersect.
func WithMember(t *coord.Topology, n coord.StorageNode) coord.Topology {
	next := NextVersion(t)
	n.Status, n.PlacedZone = coord.NodeActive, zoneOfJoining(t, &n)
	setNode(&next, n)
	next.Epoch++
	return next
}

// WithNode returns t with new information about a node (its address, its UUID,
// or how far it was cleaned up) that operations do not depend on.
func WithNode(t *coord.Topology, n coord.StorageNode) coord.Topology {
	next := NextVersion(t)
	setNode(&next, n)
	return next
}

// Begin returns t after the first step of a migration. Now is
// recorded as its start.
func Begin(t *coord.Topology, id string, now time.Time) (coord.Topology, error) {
	if c := t.Current(); c != nil {
		return coord.Topology{}, fmt.Errorf("%w: migration %s is in progress", coord.ErrMigrationConflict, c.ID)
	}
	next := NextVersion(t)
	m := next.Migration(id)
	if m == nil || m.Status != coord.MigrationPending {
		return coord.Topology{}, fmt.Errorf("%w: migration %s is not pending", coord.ErrMigrationConflict, id)
	}
	next.Epoch++
	m.Status, m.Joint, m.StartedAt = coord.MigrationInProgress, next.Epoch, now
	switch n := next.Node(m.Node); m.Kind {
	case coord.MigrationAdd:
		n.PlacedZone = zoneOfJoining(t, n)
	case coord.MigrationZones:
		m.Zones = RecordedZones(t)
	case coord.MigrationRemove:
		n.Status = coord.NodeDraining
	case coord.MigrationReplace:
		if !m.Partial {
			seat(&next, m.Joining)
		}
	}
	return next, nil
}

// Finish returns t after the second step of the migration in
// progress. The Resize, unless nil, must be applied in the same transaction.
func Finish(t *coord.Topology, now time.Time) (coord.Topology, *coord.Resize, error) {
	next, m, err := endMigration(t, coord.MigrationCompleted, now)
	if err != nil {
		return coord.Topology{}, nil, err
	}
	var resize *coord.Resize
	switch m.Kind {
	case coord.MigrationAdd:
		n := next.Node(m.Node)
		n.Status = coord.NodeActive
		markForCleanup(&next, func(n *coord.StorageNode) bool { return n.ID != m.Node })
	case coord.MigrationReplace:
	case coord.MigrationZones:
		for i := range next.Nodes {
			next.Nodes[i].PlacedZone = m.Zones[next.Nodes[i].ID]
		}
		markForCleanup(&next, func(*coord.StorageNode) bool { return true })
	case coord.MigrationRemove:
		dropNode(&next, m.Node)
	case coord.MigrationResize:
		resize = &coord.Resize{Tenant: m.Tenant, Keyspace: m.Keyspace, ReplicationFactor: m.To}
		next.TenantsEpoch = next.Epoch
		if m.To < m.From {
			markForCleanup(&next, func(*coord.StorageNode) bool { return true })
		}
	}
	for _, id := range m.AlsoLost {
		other := Replacement(&next, id)
		other.Status, other.StartedAt, other.EndedAt = coord.MigrationCompleted, m.StartedAt, now
	}
	forgetEndedMigrations(&next)
	return next, resize, nil
}

// Cancel returns t with a migration cancelled. The migration is
// waiting, or in progress and then ends as if it had not begun. A migration
// cannot be cancelled if it has ended, if it was forced, or if it has begun to
// rebuild a lost node's data.
func Cancel(t *coord.Topology, id string, now time.Time) (coord.Topology, error) {
	m := t.Migration(id)
	if m == nil {
		return coord.Topology{}, fmt.Errorf("%w: %q", coord.ErrMigrationNotFound, id)
	}
	switch {
	case m.EndedAt.IsZero() && m.Force:
		return coord.Topology{}, fmt.Errorf("%w: migration %s was forced and cannot be cancelled", coord.ErrMigrationConflict, id)
	case m.Status == coord.MigrationPending && !Lost(t.Current(), m.Node):
		next := NextVersion(t)
		m := next.Migration(id)
		m.Status, m.EndedAt = coord.MigrationCancelled, now
		if m.Kind == coord.MigrationAdd {
			dropNode(&next, m.Node)
		}
		forgetEndedMigrations(&next)
		return next, nil
	case !m.EndedAt.IsZero():
		return coord.Topology{}, fmt.Errorf("%w: migration %s has ended (%s)", coord.ErrMigrationConflict, id, m.Status)
	case Rebuilds(m):
		return coord.Topology{}, fmt.Errorf("%w: migration %s rebuilds what a lost node held and cannot be cancelled", coord.ErrMigrationConflict, id)
	}
	next, ended, err := endMigration(t, coord.MigrationCancelled, now)
	if err != nil {
		return coord.Topology{}, err
	}
	switch ended.Kind {
	case coord.MigrationAdd:
		dropNode(&next, ended.Node)
	case coord.MigrationRemove:
		next.Node(ended.Node).Status = coord.NodeActive
		markForCleanup(&next, func(n *coord.StorageNode) bool { return n.ID != ended.Node })
	case coord.MigrationZones:
		markForCleanup(&next, func(*coord.StorageNode) bool { return true })
	case coord.MigrationResize:
		next.TenantsEpoch = next.Epoch
		if ended.To > ended.From {
			markForCleanup(&next, func(*coord.StorageNode) bool { return true })
		}
	}
	forgetEndedMigrations(&next)
	return next, nil
}

// AcceptLoss returns t with consent to data loss for a removal, which is forced
// and can then continue with whichever replicas are left. This makes its quorums
// smaller. If the migration is in progress, it gets a new epoch, so that no
// phase of an operation counts responses by both rules.
func AcceptLoss(t *coord.Topology, id string) coord.Topology {
	next := NextVersion(t)
	m := next.Migration(id)
	m.Force, m.AcceptLoss = true, true
	if m.Status == coord.MigrationInProgress {
		restart(&next)
	}
	return next
}

// Fail returns t with a waiting migration failed, because it cannot
// begin.
func Fail(t *coord.Topology, id, reason string, now time.Time) (coord.Topology, error) {
	next := NextVersion(t)
	m := next.Migration(id)
	if m == nil || m.Status != coord.MigrationPending {
		return coord.Topology{}, fmt.Errorf("%w: migration %s is not pending", coord.ErrMigrationConflict, id)
	}
	m.Status, m.Error, m.EndedAt = coord.MigrationFailed, reason, now
	if m.Kind == coord.MigrationAdd {
		dropNode(&next, m.Node)
	}
	forgetEndedMigrations(&next)
	return next, nil
}

// WithLostDisk returns t with a node whose data directory can never vote again, so that
// nothing on it has to be cleaned up. It fails unless the node is being removed by force.
func WithLostDisk(t *coord.Topology, id string) (coord.Topology, error) {
	if Unfinished(t, func(m *coord.Migration) bool { return m.Node == id && m.Force }) == nil {
		return coord.Topology{}, fmt.Errorf("%w: node %q is not removed by force", coord.ErrMigrationConflict, id)
	}
	n := *t.Node(id)
	n.UUID, n.CleanupEpoch, n.Generation = uuid.NewString(), 0, 0
	return WithNode(t, n), nil
}

func endMigration(t *coord.Topology, status coord.MigrationStatus, now time.Time) (coord.Topology, coord.Migration, error) {
	next := NextVersion(t)
	m := next.Current()
	if m == nil {
		return coord.Topology{}, coord.Migration{}, fmt.Errorf("%w: no migration is in progress", coord.ErrMigrationConflict)
	}
	next.Epoch++
	m.Status, m.EndedAt = status, now
	ended := *m
	m.Zones = nil // each node has its own by then
	m.Damaged = nil
	return next, ended, nil
}
