package engine

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/mutant"
)

// lostNode returns the id of the node whose data is lost, or "". This node has
// no vote among the replicas before the change.
func lostNode(m *coord.Migration) string {
	if mutant.Planted == mutant.ReplacementVotes && m.Kind == coord.MigrationReplace {
		return ""
	}
	if m.Kind == coord.MigrationReplace || m.Kind == coord.MigrationRemove && m.Force {
		return m.Node
	}
	return ""
}

// resizesKeyspace reports whether the migration changes the replicas of a
// keyspace. A migration from an older release contains only the tenant's id.
func resizesKeyspace(m *coord.Migration, keyspace string) bool {
	if m.Keyspace == "" {
		return m.Tenant == coord.TenantOfKeyspace(keyspace)
	}
	return m.Keyspace == keyspace
}

const (
	// maxWaitingMigrations limits the migrations that have not ended.
	maxWaitingMigrations = 100
	// keptMigrations is the number of ended migrations that are remembered.
	keptMigrations = 100
)

// nextMigration returns the migration that must begin next, or nil. This is
// the oldest one of the greatest urgency.
func nextMigration(t *coord.Topology) (next *coord.Migration) {
	for i := range t.Migrations {
		m := &t.Migrations[i]
		if m.Status == coord.MigrationPending && (next == nil || urgency(m) > urgency(next)) {
			next = m
		}
	}
	return next
}

// urgency is greater for a migration that rebuilds a lost node's data. Until
// then, keys have too few replicas, and others may wait for the lost node to be
// swept. A replacement is the most urgent one, because it waits for no sweep.
func urgency(m *coord.Migration) int {
	switch {
	case m.Kind == coord.MigrationReplace:
		return 2
	case lostNode(m) != "":
		return 1
	}
	return 0
}

// unfinishedMigration returns the first migration that has not ended and for
// which f returns true, or nil.
func unfinishedMigration(t *coord.Topology, f func(*coord.Migration) bool) *coord.Migration {
	for i := range t.Migrations {
		m := &t.Migrations[i]
		if (m.Status == coord.MigrationPending || m.Status == coord.MigrationInProgress) && f(m) {
			return m
		}
	}
	return nil
}

// nextVersion returns a copy of t with the next version, to be changed.
func nextVersion(t *coord.Topology) coord.Topology {
	n := *t
	n.Version++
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

// withMember returns t with another member, in one step and without a copy.
// This is correct only while every tenant has more replicas than there are
// members, and every quorum includes a member. Each key then only gains
// replicas. Quorums depend on the replication factor, so they still intersect.
func withMember(t *coord.Topology, n coord.StorageNode) coord.Topology {
	next := nextVersion(t)
	n.Status, n.PlacedZone = coord.NodeActive, zoneOfJoining(t, &n)
	setNode(&next, n)
	next.Epoch++
	return next
}

// withNode returns t with new information about a node (its address, its UUID,
// or how far it was swept) that operations do not depend on.
func withNode(t *coord.Topology, n coord.StorageNode) coord.Topology {
	next := nextVersion(t)
	setNode(&next, n)
	return next
}

// queueMigration returns t with a waiting migration. A node that it adds is
// registered now. It fails with ErrMigrationConflict if another migration does
// not allow it.
func queueMigration(t *coord.Topology, m coord.Migration) (coord.Topology, error) {
	waiting := 0
	other := unfinishedMigration(t, func(u *coord.Migration) bool {
		waiting++
		return m.Node != "" && u.Node == m.Node || m.Tenant != "" && u.Tenant == m.Tenant || m.Kind == coord.MigrationZones && u.Kind == m.Kind
	})
	if other != nil {
		return coord.Topology{}, fmt.Errorf("%w: migration %s of the same %s has not ended", coord.ErrMigrationConflict, other.ID, subjectOf(other))
	}
	if waiting >= maxWaitingMigrations {
		return coord.Topology{}, fmt.Errorf("%w: %d migrations are already waiting", coord.ErrMigrationConflict, waiting)
	}
	next := nextVersion(t)
	if m.Kind == coord.MigrationAdd {
		n := *m.Joining
		n.Status = coord.NodeInactive
		setNode(&next, n)
	}
	m.Status = coord.MigrationPending
	next.Migrations = append(next.Migrations, m)
	return next, nil
}

func subjectOf(m *coord.Migration) string {
	switch m.Kind {
	case coord.MigrationResize:
		return "tenant"
	case coord.MigrationZones:
		return "kind"
	}
	return "node"
}

// beginMigration returns t after the first step of a migration. Now is
// recorded as its start.
func beginMigration(t *coord.Topology, id string, now time.Time) (coord.Topology, error) {
	if c := t.Current(); c != nil {
		return coord.Topology{}, fmt.Errorf("%w: migration %s is in progress", coord.ErrMigrationConflict, c.ID)
	}
	next := nextVersion(t)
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
		m.Zones = recordedZones(t)
	case coord.MigrationRemove:
		n.Status = coord.NodeDraining
	case coord.MigrationReplace:
		n.UUID, n.Host, n.Port, n.Unswept = m.Joining.UUID, m.Joining.Host, m.Joining.Port, 0
		n.Generation, n.Zone = 0, cmp.Or(m.Joining.Zone, n.Zone)
	}
	return next, nil
}

// finishMigration returns t after the second step of the migration in
// progress. The Resize, unless nil, must be applied in the same transaction.
func finishMigration(t *coord.Topology, now time.Time) (coord.Topology, *coord.Resize, error) {
	next, m, err := endMigration(t, coord.MigrationCompleted, now)
	if err != nil {
		return coord.Topology{}, nil, err
	}
	var resize *coord.Resize
	switch m.Kind {
	case coord.MigrationAdd:
		n := next.Node(m.Node)
		n.Status = coord.NodeActive
		markUnswept(&next, func(n *coord.StorageNode) bool { return n.ID != m.Node })
	case coord.MigrationReplace:
	case coord.MigrationZones:
		for i := range next.Nodes {
			next.Nodes[i].PlacedZone = m.Zones[next.Nodes[i].ID]
		}
		markUnswept(&next, func(*coord.StorageNode) bool { return true })
	case coord.MigrationRemove:
		dropNode(&next, m.Node)
	case coord.MigrationResize:
		resize = &coord.Resize{Tenant: m.Tenant, Keyspace: m.Keyspace, ReplicationFactor: m.To}
		next.TenantsEpoch = next.Epoch
		if m.To < m.From {
			markUnswept(&next, func(*coord.StorageNode) bool { return true })
		}
	}
	forgetEndedMigrations(&next)
	return next, resize, nil
}

// cancelMigration returns t with a migration cancelled. The migration is
// waiting, or in progress and then ends as if it had not begun. A migration
// cannot be cancelled if it has ended, if it was forced, or if it has begun to
// rebuild a lost node's data.
func cancelMigration(t *coord.Topology, id string, now time.Time) (coord.Topology, error) {
	m := t.Migration(id)
	if m == nil {
		return coord.Topology{}, fmt.Errorf("%w: %q", coord.ErrMigrationNotFound, id)
	}
	switch {
	case m.EndedAt.IsZero() && m.Force:
		return coord.Topology{}, fmt.Errorf("%w: migration %s was forced and cannot be cancelled", coord.ErrMigrationConflict, id)
	case m.Status == coord.MigrationPending:
		next := nextVersion(t)
		m := next.Migration(id)
		m.Status, m.EndedAt = coord.MigrationCancelled, now
		if m.Kind == coord.MigrationAdd {
			dropNode(&next, m.Node)
		}
		forgetEndedMigrations(&next)
		return next, nil
	case m.Status != coord.MigrationInProgress:
		return coord.Topology{}, fmt.Errorf("%w: migration %s has ended (%s)", coord.ErrMigrationConflict, id, m.Status)
	case lostNode(m) != "":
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
		markUnswept(&next, func(n *coord.StorageNode) bool { return n.ID != ended.Node })
	case coord.MigrationZones:
		markUnswept(&next, func(*coord.StorageNode) bool { return true })
	case coord.MigrationResize:
		next.TenantsEpoch = next.Epoch
		if ended.To > ended.From {
			markUnswept(&next, func(*coord.StorageNode) bool { return true })
		}
	}
	forgetEndedMigrations(&next)
	return next, nil
}

// acceptLoss returns t with consent to data loss for a forced removal, which
// can then continue with whichever replicas are left. This makes its quorums
// smaller. If the migration is in progress, it gets a new epoch, so that no
// phase of an operation counts answers by both rules.
func acceptLoss(t *coord.Topology, id string) coord.Topology {
	next := nextVersion(t)
	m := next.Migration(id)
	m.AcceptLoss = true
	if m.Status == coord.MigrationInProgress {
		next.Epoch++
	}
	return next
}

// failMigration returns t with a waiting migration failed, because it cannot
// begin.
func failMigration(t *coord.Topology, id, reason string, now time.Time) (coord.Topology, error) {
	next := nextVersion(t)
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

// nodesToSweep lists the nodes that a migration gives ranges to, and that may
// still hold old keys of such ranges. They must be swept before it begins.
func nodesToSweep(t *coord.Topology, m *coord.Migration) (nodes []string) {
	if mutant.Planted == mutant.JoinUnswept {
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
		if gains && n.Unswept != 0 {
			nodes = append(nodes, n.ID)
		}
	}
	return nodes
}

// withSwept returns t with a node marked as swept. It fails if the epoch is no
// longer the one at which the node was swept.
func withSwept(t *coord.Topology, id string, epoch uint64) (coord.Topology, error) {
	n := t.Node(id)
	if n == nil || t.Epoch != epoch {
		return coord.Topology{}, fmt.Errorf("%w: node %q was swept at epoch %d, but the epoch is now %d", coord.ErrMigrationConflict, id, epoch, t.Epoch)
	}
	swept := *n
	swept.Unswept = 0
	return withNode(t, swept), nil
}

// withLostDisk returns t with a node whose data directory can never vote again, so that
// nothing on it has to be swept. It fails unless the node is being removed by force.
func withLostDisk(t *coord.Topology, id string) (coord.Topology, error) {
	if unfinishedMigration(t, func(m *coord.Migration) bool { return m.Node == id && m.Force }) == nil {
		return coord.Topology{}, fmt.Errorf("%w: node %q is not removed by force", coord.ErrMigrationConflict, id)
	}
	n := *t.Node(id)
	n.UUID, n.Unswept, n.Generation = uuid.NewString(), 0, 0
	return withNode(t, n), nil
}

func endMigration(t *coord.Topology, status coord.MigrationStatus, now time.Time) (coord.Topology, coord.Migration, error) {
	next := nextVersion(t)
	m := next.Current()
	if m == nil {
		return coord.Topology{}, coord.Migration{}, fmt.Errorf("%w: no migration is in progress", coord.ErrMigrationConflict)
	}
	next.Epoch++
	m.Status, m.EndedAt = status, now
	ended := *m
	m.Zones = nil // each node has its own by then
	return next, ended, nil
}

// markUnswept records that nodes may hold keys that they do not own.
func markUnswept(t *coord.Topology, which func(*coord.StorageNode) bool) {
	for i := range t.Nodes {
		if n := &t.Nodes[i]; which(n) && n.Status != coord.NodeInactive {
			n.Unswept = t.Epoch
		}
	}
}

// forgetEndedMigrations drops the oldest ended migrations beyond
// keptMigrations.
func forgetEndedMigrations(t *coord.Topology) {
	ended := 0
	for i := range t.Migrations {
		if !t.Migrations[i].EndedAt.IsZero() {
			ended++
		}
	}
	t.Migrations = slices.DeleteFunc(t.Migrations, func(m coord.Migration) bool {
		if m.EndedAt.IsZero() || ended <= keptMigrations {
			return false
		}
		ended--
		return true
	})
}
