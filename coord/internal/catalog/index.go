package catalog

import "github.com/pairdb/coordinator/coord"

// index answers the frequent questions about all remembered records without a pass over them.
type index struct {
	factors     map[int]int                   // factors counts the tenants of each replication factor in use.
	quotas      map[string]coord.TenantRecord // quotas has the tenants with a storage quota of their own.
	revocations map[string]coord.Revocation   // revocations is indexed by the id of the record.
}

func newIndex() index {
	return index{map[int]int{}, map[string]coord.TenantRecord{}, map[string]coord.Revocation{}}
}

// replace notes that r takes the place of old, which may be the zero record.
func (x *index) replace(old, r coord.TenantRecord) {
	if old.ID != "" && !old.Deleted {
		delete(x.quotas, old.ID)
		x.factors[old.ReplicationFactor]--
		if x.factors[old.ReplicationFactor] == 0 {
			delete(x.factors, old.ReplicationFactor)
		}
	}

	if !r.Deleted {
		x.factors[r.ReplicationFactor]++
	}
	if r.Limits.StoredBytes > 0 {
		x.quotas[r.ID] = r
	}
	if revocation, ok := r.Revocation(); ok {
		x.revocations[r.ID] = revocation
	}
}
