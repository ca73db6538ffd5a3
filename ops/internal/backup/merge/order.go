package merge

import (
	"maps"
	"slices"

	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ring"
)

// KeyOrder finds the partition rules by which a tenant's keys in one file are sorted. Release 0.3.0 backs up a tenant
// with partitions in the order of the tenant's rule, but does not store that rule.
type KeyOrder struct {
	tenant string
	last   map[ring.PartitionRule]ring.Token // last has the latest key's token, for each rule that fits so far.
}

// NewKeyOrder returns the order of a tenant without keys, which every rule fits.
func NewKeyOrder(tenant string) *KeyOrder {
	return &KeyOrder{tenant, map[ring.PartitionRule]ring.Token{ring.ByKey: 0, ring.ByTag: 0, ring.ByTenant: 0}}
}

// Add takes the file's next keys.
func (o *KeyOrder) Add(versions []*format.Version) {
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

// InferRule lets the chain merge the current tenant although the files lack its rule, and returns the rule that it
// then uses. The argument has the tenant's order in each file of the chain.
func (c *Chain) InferRule(orders []*KeyOrder) ring.PartitionRule {
	var merged []*KeyOrder
	for _, f := range c.open {
		merged = append(merged, orders[slices.Index(c.files, f)])
	}
	rule := commonRule(merged)
	for _, f := range c.open {
		f.rule = rule
	}
	return rule
}

// commonRule returns the first rule that fits all orders, or else ring.ByKey.
// Any such rule merges the files correctly, even if the tenant had another one.
func commonRule(orders []*KeyOrder) ring.PartitionRule {
	for _, rule := range slices.Sorted(maps.Keys(orders[0].last)) {
		contradicts := func(o *KeyOrder) bool {
			_, fits := o.last[rule]
			return !fits
		}
		if !slices.ContainsFunc(orders, contradicts) {
			return rule
		}
	}
	return ring.ByKey
}
