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

// describeAwaited returns the state of an awaited node, as the rest of a sentence, and the remedy.
func describeAwaited(n *coord.NodeState) (what, do string) {
	orRemove := fmt.Sprintf("The error is: %s. If it is gone for good: `coordinator node remove -force %s`",
		quote(n.Unavailable.Error()), n.ID)
	switch {
	case n.EmptyDiskAt != "":
		return "was started on an empty disk, and its rebuild has not begun.", fmt.Sprintf(
			"If its old disk exists, stop all such nodes, correct their volumes or data directories, and start them."+
				" Otherwise it is rebuilt by itself once it and the other replicas are up."+
				" Only if their disks are lost too, start them on empty disks, and accept the loss of writes:"+
				" `coordinator node add -accept-data-loss %s %s`", n.ID, n.EmptyDiskAt)
	case n.Status == coord.NodeInactive:
		return "is to join, but does not respond.", fmt.Sprintf("Start it at %s. %s", n.Address(), orRemove)
	}
	return "is being rebuilt, but is not usable yet.",
		"Start it on its new disk, or on an empty one. Keep its old disk, which cannot return. " + orRemove
}

// judgeLosses names the tenants that have lost keys with a replaced disk.
func (j *judgement) judgeLosses() {
	const mostTenants = 100
	for _, loss := range j.Status.Losses {
		count := len(loss.Tenants)
		names := strings.Join(loss.Tenants[:min(count, mostTenants)], ", ")
		if count > mostTenants {
			names += fmt.Sprintf(" and %d more", count-mostTenants)
		}
		what := fmt.Sprintf("%s %s lost data with the %s of %s.", choose(count, "Tenant", "Tenants"), names,
			choose(len(loss.Nodes), "disk", "disks"), strings.Join(loss.Nodes, ", "))
		do := fmt.Sprintf("Keep the old disk, which was not erased. Write the keys again, or restore a backup."+
			" This notice ends after %.0f hours, or with more replicas: `coordinator tenant set-rf %s 3`",
			coord.LossReported.Hours(), loss.Tenants[0])
		j.add(Degraded, what, "Any keys that had no other replica are missing.", do)
	}
}
