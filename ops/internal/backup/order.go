package backup

import (
	"maps"
	"slices"

	"github.com/pairdb/coordinator/ring"
)

// keyOrder finds the partition rules by which a tenant's keys in one file are sorted. Release 0.3.0 backs up a tenant
// with partitions in the order of the tenant's rule, but does not store that rule.
type keyOrder struct {
	tenant string
	last   map[ring.PartitionRule]ring.Token // last has the latest key's token, for each rule that fits so far.
}

func newKeyOrder(tenant string) *keyOrder {
	return &keyOrder{tenant, map[ring.PartitionRule]ring.Token{ring.ByKey: 0, ring.ByTag: 0, ring.ByTenant: 0}}
}

// add takes the file's next keys.
func (o *keyOrder) add(versions []*Version) {
	for rule := range o.last {
		for _, v := range versions {
			token := ring.Partitioner{Tenant: o.tenant, Rule: rule}.Token(v.Key)
			if token < o.last[rule] {
				delete(o.last, rule)
				break
			}
			o.last[rule] = token
		}
	}
}

// commonRule returns the first rule that sorts a tenant in all of the files, or else ring.ByKey.
// Any such rule merges the files correctly, even if the tenant had another one.
func commonRule(files []*backupFile, tenant string) ring.PartitionRule {
	for _, rule := range slices.Sorted(maps.Keys(files[0].orders[tenant].last)) {
		contradicts := func(b *backupFile) bool {
			_, fits := b.orders[tenant].last[rule]
			return !fits
		}
		if !slices.ContainsFunc(files, contradicts) {
			return rule
		}
	}
	return ring.ByKey
}
