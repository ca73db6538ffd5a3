package topology

import (
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// Next returns the oldest of the most urgent pending migrations, or nil.
func Next(t *coord.Topology) (next *coord.Migration) {
	for i := range t.Migrations {
		m := &t.Migrations[i]
		if m.Status == coord.MigrationPending && (next == nil || urgency(m) > urgency(next)) {
			next = m
		}
	}
	return next
}

// urgency is higher for a migration that rebuilds a lost node's data. Until the rebuild, keys have too few replicas,
// and other migrations may wait for the lost node to drop keys that it does not own. The replacement of a disk is the
// most urgent migration, because a replacement waits for no node to drop keys.
func urgency(m *coord.Migration) int {
	switch {
	case m.Kind == coord.MigrationReplace:
		return 2
	case Rebuilds(m):
		return 1
	}
	return 0
}

// Unfinished returns the first pending or running migration for which f returns true, or nil.
func Unfinished(t *coord.Topology, f func(*coord.Migration) bool) *coord.Migration {
	for i := range t.Migrations {
		m := &t.Migrations[i]
		if (m.Status == coord.MigrationPending || m.Status == coord.MigrationInProgress) && f(m) {
			return m
		}
	}
	return nil
}

// Queue returns t with m as a pending migration. A node that m adds is registered at once, as inactive.
// Queue fails with ErrMigrationConflict if the queue is full, or has a migration of the same node or tenant.
func Queue(t *coord.Topology, m coord.Migration) (coord.Topology, error) {
	waiting := 0
	other := Unfinished(t, func(u *coord.Migration) bool {
		waiting++
		return m.Node != "" && u.Node == m.Node || m.Tenant != "" && u.Tenant == m.Tenant || m.Kind == coord.MigrationZones && u.Kind == m.Kind
	})
	if other != nil {
		return coord.Topology{}, fmt.Errorf("%w: migration %s of the same %s has not ended", coord.ErrMigrationConflict, other.ID, targetOf(other))
	}
	if waiting >= maxWaitingMigrations {
		return coord.Topology{}, fmt.Errorf("%w: %d migrations are already waiting", coord.ErrMigrationConflict, waiting)
	}
	next := NextVersion(t)
	if m.Kind == coord.MigrationAdd {
		n := *m.Joining
		n.Status = coord.NodeInactive
		setNode(&next, n)
	}
	m.Status = coord.MigrationPending
	next.Migrations = append(next.Migrations, m)
	return next, nil
}

func targetOf(m *coord.Migration) string {
	switch m.Kind {
	case coord.MigrationResize:
		return "tenant"
	case coord.MigrationZones:
		return "kind"
	}
	return "node"
}

// forgetEndedMigrations drops the oldest ended migrations beyond keptMigrations.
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

const (
	// maxWaitingMigrations limits the migrations that have not ended.
	maxWaitingMigrations = 100
	// keptMigrations is the number of ended migrations that are remembered.
	keptMigrations = 100
)
