package topology

import (
	"fmt"
	"slices"
	"strings"
	"time"
	"uuid"

	"github.com/pairdb/coordinator/coord"
)

// NextVersion returns a copy of t with the next version, which the caller may change.
func NextVersion(t *coord.Topology) coord.Topology {
	n := *t
	n.Version++
	if n.Cluster == "" {
		n.Cluster = uuid.NewV4().String()
	}
	n.Nodes = slices.Clone(t.Nodes)
	n.Gone = slices.Clone(t.Gone)
	n.Migrations = slices.Clone(t.Migrations)
	return n
}

func setNode(t *coord.Topology, n coord.StorageNode) {
	at, found := slices.BinarySearchFunc(t.Nodes, n.ID, func(n coord.StorageNode, id string) int {
		return strings.Compare(n.ID, id)
	})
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

// WithMember returns t with another member, in one step and without copying data. This is correct only while
// every tenant's replication factor exceeds the number of members, and every quorum includes a member. Each key
// then only gains replicas. Quorum sizes depend on the replication factor, so old and new quorums still intersect.
// No drain is needed, because keys with fewer replicas than their factor get no multi-key promises.
func WithMember(t *coord.Topology, n coord.StorageNode) coord.Topology {
	next := NextVersion(t)
	n.Status = coord.NodeActive
	n.PlacedZone = zoneOfJoining(t, &n)
	n.Group = groupOfJoining(t, &n)
	setNode(&next, n)
	next.Epoch++
	return next
}

// WithNode returns t with a node's new address, UUID or cleanup state. Quorums do not change, so the epoch stays.
func WithNode(t *coord.Topology, n coord.StorageNode) coord.Topology {
	next := NextVersion(t)
	setNode(&next, n)
	return next
}

// Begin returns t with a pending migration started at time now, in a new epoch in which operations need quorums of
// both the old and the new replicas. The result may be stored only after a drain (see Drain).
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
	m.Status = coord.MigrationInProgress
	m.Joint = next.Epoch
	m.StartedAt = now
	m.PausedFor = ""
	m.Drained = t.DrainsPromises()
	next.PromisesFrom = next.Epoch

	switch n := next.Node(m.Node); m.Kind {
	case coord.MigrationAdd:
		n.PlacedZone = zoneOfJoining(t, n)
		n.Group = groupOfJoining(t, n)
	case coord.MigrationZones:
		m.Zones = RecordedZones(t)
		m.Groups = regrouped(t)
	case coord.MigrationRemove:
		n.Status = coord.NodeDraining
	case coord.MigrationReplace:
		if !m.Partial {
			installDisk(&next, m.Joining)
		}
	}
	return next, nil
}

// WithCopied returns t in the epoch between the copy of the migration in progress and its end. In that epoch, readings
// need quorums of the new replicas too.
func WithCopied(t *coord.Topology) coord.Topology {
	next := NextVersion(t)
	next.Epoch++
	next.Current().Copied = true
	return next
}

// Finish returns t with the migration in progress completed, in a new epoch. If the migration changes a tenant's
// replication factor, the returned Resize must be stored in the same transaction as the topology.
func Finish(t *coord.Topology, now time.Time) (coord.Topology, *coord.Resize, error) {
	next, m, err := endMigration(t, coord.MigrationCompleted, now)
	if err != nil {
		return coord.Topology{}, nil, err
	}

	var resize *coord.Resize
	switch m.Kind {
	case coord.MigrationAdd:
		next.Node(m.Node).Status = coord.NodeActive
		markForCleanup(&next, m.Node)
	case coord.MigrationReplace:
	case coord.MigrationZones:
		for i := range next.Nodes {
			next.Nodes[i].PlacedZone = m.Zones[next.Nodes[i].ID]
			next.Nodes[i].Group = m.Groups[next.Nodes[i].ID]
		}
		markForCleanup(&next, "")
	case coord.MigrationRemove:
		dropNode(&next, m.Node)
	case coord.MigrationResize:
		resize = &coord.Resize{Tenant: m.Tenant, Keyspace: m.Keyspace, ReplicationFactor: m.To}
		// Cached tenants become invalid, or a coordinator would use the old factor with the new epoch.
		next.TenantsEpoch = next.Epoch
		if m.To < m.From {
			markKeyspaceForCleanup(&next, m.Keyspace)
		}
	}

	// This migration has also filled the disks whose replacements it took over (see AcceptLostDisks).
	for _, id := range m.AlsoLost {
		other := Replacement(&next, id)
		other.Status = coord.MigrationCompleted
		other.StartedAt = m.StartedAt
		other.EndedAt = now
	}
	forgetEndedMigrations(&next)
	return next, resize, nil
}

// Cancel returns t with a pending or running migration cancelled, and the former replicas in place. A migration
// cannot be cancelled if it has ended, was forced, or has begun to rebuild a lost node's data.
func Cancel(t *coord.Topology, id string, now time.Time) (coord.Topology, error) {
	m := t.Migration(id)
	if m == nil {
		return coord.Topology{}, fmt.Errorf("%w: %q", coord.ErrMigrationNotFound, id)
	}
	switch {
	case m.EndedAt.IsZero() && m.Force:
		return coord.Topology{}, fmt.Errorf("%w: migration %s was forced and cannot be cancelled",
			coord.ErrMigrationConflict, id)
	case m.Status == coord.MigrationPending && !Lost(t.Current(), m.Node):
		return Withdraw(t, id, coord.MigrationCancelled, "", now)
	case !m.EndedAt.IsZero():
		return coord.Topology{}, fmt.Errorf("%w: migration %s has ended (%s)", coord.ErrMigrationConflict, id, m.Status)
	case Rebuilds(m):
		return coord.Topology{}, fmt.Errorf("%w: migration %s rebuilds what a lost node held and cannot be cancelled",
			coord.ErrMigrationConflict, id)
	}

	// Every write has also reached a quorum of the former replicas, so these are complete. The nodes that have received
	// keys must drop them: such keys get no more deletions, and could come back with a later migration.
	next, ended, err := endMigration(t, coord.MigrationCancelled, now)
	if err != nil {
		return coord.Topology{}, err
	}
	switch ended.Kind {
	case coord.MigrationAdd:
		dropNode(&next, ended.Node)
	case coord.MigrationRemove:
		next.Node(ended.Node).Status = coord.NodeActive
		markForCleanup(&next, ended.Node)
	case coord.MigrationZones:
		markForCleanup(&next, "")
	case coord.MigrationResize:
		next.TenantsEpoch = next.Epoch
		if ended.To > ended.From {
			markKeyspaceForCleanup(&next, ended.Keyspace)
		}
	}

	forgetEndedMigrations(&next)
	return next, nil
}

// AcceptLoss returns t with consent to data loss for a removal. The removal becomes forced, and continues with
// whichever replicas are left. Quorums shrink, so a removal in progress gets a new epoch (see restart).
func AcceptLoss(t *coord.Topology, id string) coord.Topology {
	next := NextVersion(t)
	m := next.Migration(id)
	m.Force = true
	m.AcceptLoss = true
	if m.Status == coord.MigrationInProgress {
		restart(&next)
	}
	return next
}

// Withdraw returns t with a pending migration ended, as cancelled or else as failed for a reason.
func Withdraw(
	t *coord.Topology, id string, status coord.MigrationStatus, reason string, now time.Time,
) (coord.Topology, error) {
	next := NextVersion(t)
	m := next.Migration(id)
	if m == nil || m.Status != coord.MigrationPending {
		return coord.Topology{}, fmt.Errorf("%w: migration %s is not pending", coord.ErrMigrationConflict, id)
	}
	m.Status = status
	m.Error = reason
	m.PausedFor = ""
	m.EndedAt = now
	if m.Kind == coord.MigrationAdd {
		dropNode(&next, m.Node)
	}
	forgetEndedMigrations(&next)
	return next, nil
}

// WithLostDisk returns t with a random UUID for a node, so that the node's data directory can never vote again
// and needs no cleanup. WithLostDisk fails unless the node is being removed by force.
func WithLostDisk(t *coord.Topology, id string) (coord.Topology, error) {
	if !RemovedByForce(t, id) {
		return coord.Topology{}, fmt.Errorf("%w: node %q is not removed by force", coord.ErrMigrationConflict, id)
	}
	n := *t.Node(id)
	n.UUID = uuid.NewV4().String()
	n.CleanupEpoch = 0
	n.CleanupKeyspace = ""
	n.Generation = 0
	return WithNode(t, n), nil
}

func endMigration(
	t *coord.Topology, status coord.MigrationStatus, now time.Time,
) (coord.Topology, coord.Migration, error) {
	next := NextVersion(t)
	m := next.Current()
	if m == nil {
		return coord.Topology{}, coord.Migration{}, fmt.Errorf("%w: no migration is in progress",
			coord.ErrMigrationConflict)
	}
	next.Epoch++
	m.Status = status
	m.EndedAt = now
	ended := *m
	m.Zones = nil // An ended migration need not keep the zones and groups, which each StorageNode has.
	m.Groups = nil
	m.Damaged = nil
	m.PausedFor = ""
	return next, ended, nil
}

// RemovedByForce reports whether the forced removal of a node is pending or in progress.
func RemovedByForce(t *coord.Topology, id string) bool {
	return Unfinished(t, func(m *coord.Migration) bool { return m.Node == id && m.Force }) != nil
}
