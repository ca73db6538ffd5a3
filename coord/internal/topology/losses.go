package topology

import (
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Losses returns the recent replacements of disks that held all replicas of some keys, for tenants with fewer than
// three replicas. A tenant that was created or resized since a replacement does not count. The function tenants is
// called only if there is a recent replacement.
func Losses(t *coord.Topology, tenants func() []coord.TenantRecord, now time.Time) (losses []coord.Loss) {
	for i := range t.Migrations {
		m := &t.Migrations[i]
		recent := m.EndedAt.IsZero() || now.Sub(m.EndedAt) < coord.LossReported
		if m.Kind != coord.MigrationReplace || m.Partial || m.Joint == 0 || !recent {
			continue
		}
		loss := coord.Loss{Nodes: append([]string{m.Node}, m.AlsoLost...)}
		for _, r := range tenants() {
			if r.Since < m.Joint && r.ReplicationFactor <= min(len(loss.Nodes), coord.UsualReplicationFactor-1) {
				loss.Tenants = append(loss.Tenants, r.ID)
			}
		}
		if len(loss.Tenants) > 0 {
			slices.Sort(loss.Tenants)
			losses = append(losses, loss)
		}
	}
	return losses
}
