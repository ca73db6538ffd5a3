package verdict

import (
	"fmt"
	"strings"

	"github.com/pairdb/coordinator/coord"
)

// awaited reports whether a node is unavailable while a migration is to fill its disk.
func awaited(n *coord.NodeState) bool {
	return n.Unavailable != nil && (n.Rebuilding || n.EmptyDiskAt != "" || n.Status == coord.NodeInactive)
}

// judgeLosses names the tenants that have lost keys with a replaced disk.
func (j *judgement) judgeLosses() {
	for _, loss := range j.Status.Losses {
		count := len(loss.Tenants)
		what := fmt.Sprintf("%s %s lost data with the %s of %s.",
			choose(count, "Tenant", "Tenants"), enumerate(loss.Tenants),
			choose(len(loss.Nodes), "disk", "disks"), strings.Join(loss.Nodes, ", "))
		j.add(Degraded, what, "Any keys that had no other replica are missing.",
			RewriteKeys, coord.LossReported.Hours(), loss.Tenants[0])
	}
}
