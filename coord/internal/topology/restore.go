package topology

import "github.com/pairdb/coordinator/coord"

// Restored returns t ready to be written back to a metadata store, with a version above the given version.
// A migration in progress begins to copy again, because the copy may have skipped tenants that the store lacked.
func Restored(t *coord.Topology, version uint64) coord.Topology {
	next := NextVersion(t)
	next.Version = max(next.Version, version+1)
	if m := next.Current(); m != nil {
		m.Attempt = next.Version
	}
	return next
}

// Reissued returns t with an epoch above the given epoch, so that t replaces every other ring up to that epoch.
func Reissued(t *coord.Topology, epoch uint64) coord.Topology {
	next := NextVersion(t)
	next.Epoch = max(next.Epoch, epoch) + 1
	// Cached tenants become invalid: a replaced ring may have had other replication factors.
	next.TenantsEpoch = next.Epoch
	addPageSecret(&next) // The epoch may be that of a lost topology, which had finished an upgrade.
	return next
}
