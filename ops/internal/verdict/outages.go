package verdict

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// judgeOutages reports what a share of the keys does not tell: failing listings, and tenants that fail as a whole.
// The findings about the nodes have the remedies.
func (j *judgement) judgeOutages() {
	var factors, tenants []string
	means := "Their keys may be on any node, so even those with a narrow prefix fail."
	for _, o := range j.Outages {
		tenants = append(tenants, o.Tenants...)
		if o.Listings {
			factors = append(factors, strconv.Itoa(o.Factor))
		}
		if o.Listings && o.Partitioned {
			means = "Only those within one partition work, if that partition has a majority of its replicas."
		}
	}

	if len(factors) > 0 {
		j.add(Failing, fmt.Sprintf("For tenants with replication factor %s, listings and ranges fail.",
			strings.Join(factors, " or ")), means, NoRemedy)
	}
	if len(tenants) > 0 {
		slices.Sort(tenants)
		j.add(Failing,
			fmt.Sprintf("The outage affects %s %s.", choose(len(tenants), "tenant", "tenants"), enumerate(tenants)),
			"Such a tenant is a single partition, so all of its keys can fail together.", NoRemedy)
	}
}
