package topology

import "github.com/pairdb/coordinator/coord"

// Restored returns t as it is written back to a metadata store, with a version above the
// given one. The copy of a migration in progress begins again, because it may have
// consulted the store while that lacked tenants.
func Restored(t *coord.Topology, version uint64) coord.Topology {
	next := NextVersion(t)
	next.Version = max(next.Version, version+1)
	if m := next.Current(); m != nil {
		m.Attempt = next.Version
	}
	return next
}

// Reissued returns t with an epoch above the given one, so that it replaces every other
// ring that was issued up to that epoch.
func Reissued(t *coord.Topology, epoch uint64) coord.Topology {
	next := NextVersion(t)
	next.Epoch = max(next.Epoch, epoch) + 1
	next.TenantsEpoch = next.Epoch // the other ring may have had other replication factors
	return next
}
