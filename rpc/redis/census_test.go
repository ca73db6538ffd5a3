package redis

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

func TestCensusEstimatesUnderEachPartitionRule(t *testing.T) {
	const keys = 10_000
	for _, rule := range []ring.PartitionRule{ring.ByKey, ring.ByTag, ring.ByTenant} {
		for _, tags := range []int{1, 5000} {
			names := map[ring.Token]string{}
			for i := range keys {
				name := fmt.Sprintf("{%d}%d", i%tags, i)
				names[ring.Partitioner{Tenant: "t", Rule: rule}.Token(name)] = name
			}

			var counted census
			for tokens := range slices.Chunk(slices.Sorted(maps.Keys(names))[:keys/5], 500) {
				page := coord.KeysPage{PartitionBy: rule, Expiring: make([]bool, len(tokens))}
				page.Next = new(coord.Cursor)
				for _, token := range tokens {
					page.Keys = append(page.Keys, names[token])
					page.Next.Token = token
				}
				counted.add("t", &page)
			}
			if got := counted.estimate(counted.databases[0].keys); got < 0.9*keys || got > 1.1*keys {
				t.Errorf("by %s with %d tags: got %d keys, want about %d", rule, tags, got, keys)
			}
		}
	}
}
