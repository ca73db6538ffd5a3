package topology

import (
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// Pending returns the pending migrations, the most urgent first, and otherwise the oldest first.
func Pending(t *coord.Topology) (pending []*coord.Migration) {
	for i := range t.Migrations {
		if m := &t.Migrations[i]; m.Status == coord.MigrationPending {
			pending = append(pending, m)
		}
	}
	slices.SortStableFunc(pending, func(a, b *coord.Migration) int { return urgency(b) - urgency(a) })
	return pending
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

// Of returns a filter for Unfinished that selects the migrations of a node.
func Of(node string) func(*coord.Migration) bool {
	return func(m *coord.Migration) bool { return m.Node == node }
}

// Queue returns t with m as a pending migration. A node that m adds is registered at once, as inactive.
// Queue fails with ErrMigrationConflict if the queue is full, or has a migration of the same node or tenant.
// But m cancels a replacement that has not begun, and a forced removal may wait behind any other replacement.
func Queue(t *coord.Topology, m coord.Migration) (coord.Topology, error) {
	waiting := 0
	other := Unfinished(t, func(u *coord.Migration) bool {
		waiting++
		if Yields(t, u, m.Force) {
			return false
		}
		return (m.Node != "" && u.Node == m.Node) || (m.Tenant != "" && u.Tenant == m.Tenant) ||
			(m.Kind == coord.MigrationZones && u.Kind == m.Kind)
	})
	if other != nil {
		return coord.Topology{}, fmt.Errorf("%w: migration %s of the same %s has not ended",
			coord.ErrMigrationConflict, other.ID, targetOf(other))
	}
	if waiting >= maxWaitingMigrations {
		return coord.Topology{}, fmt.Errorf("%w: %d migrations are already waiting",
			coord.ErrMigrationConflict, waiting)
	}

	next := NextVersion(t)
	if replacement := next.WaitingReplacement(m.Node); replacement != nil {
		replacement.Status = coord.MigrationCancelled
		replacement.EndedAt = m.CreatedAt
	}
	if m.Kind == coord.MigrationAdd {
		n := *m.Joining
		n.Status = coord.NodeInactive
		setNode(&next, n)
	}
	m.Status = coord.MigrationPending
	next.Migrations = append(next.Migrations, m)
	return next, nil
}

// Yields reports whether m, a migration in t, lets Queue add another one of the same node, which may be forced.
func Yields(t *coord.Topology, m *coord.Migration, forced bool) bool {
	return m.Kind == coord.MigrationReplace && (forced || m == t.WaitingReplacement(m.Node))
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
