package topology

import (
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// Resized updates a tenant that was read before t.TenantsEpoch to the replication factor in t. ok is false unless
// each epoch since the read belongs to a migration that t remembers, because any other epoch may have changed
// the factor without a trace.
func Resized(t *coord.Topology, tenant coord.Tenant) (_ coord.Tenant, ok bool) {
	for tenant.AsOf < t.TenantsEpoch {
		at := slices.IndexFunc(t.Migrations, func(m coord.Migration) bool {
			hasRun := m.Joint != 0 && !m.EndedAt.IsZero()
			return hasRun && firstEpoch(&m) <= tenant.AsOf+1 && tenant.AsOf <= m.LastJoint()
		})
		if at < 0 {
			return coord.Tenant{}, false
		}
		m := &t.Migrations[at]
		tenant.AsOf = m.LastJoint() + 1
		ok = m.Kind == coord.MigrationResize
		if ok && m.Status == coord.MigrationCompleted && m.Keyspace == tenant.Keyspace {
			tenant.ReplicationFactor = m.To
			tenant.Since = tenant.AsOf
		}
	}
	return tenant, ok && tenant.AsOf == t.TenantsEpoch
}

// firstEpoch returns the first epoch of a migration that has begun.
func firstEpoch(m *coord.Migration) uint64 {
	if m.Drained {
		return m.Joint - 1
	}
	return m.Joint
}
