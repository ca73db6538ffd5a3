package verdict

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// awaited reports whether a node is unavailable while a migration is to fill its disk.
func awaited(n *coord.NodeState) bool {
	return n.Unavailable != nil && (n.Rebuilding || n.EmptyDiskAt != "" || n.Status == coord.NodeInactive)
}

// judgeSlowDisks reports the nodes that could not stand in for another one, because their commits take too long.
// Each node is judged by itself, because disks that are all equally slow are no better.
func (j *judgement) judgeSlowDisks() {
	var slow []string
	var longest time.Duration
	for i := range j.Status.Nodes {
		n := &j.Status.Nodes[i]
		// The last report of a node that is down says nothing about its disk now.
		reports := n.Unavailable == nil || errors.As(n.Unavailable, new(coord.StalledError))
		if reports && n.SlowCommit > 0 {
			slow = append(slow, n.ID)
			longest = max(longest, n.SlowCommit)
		}
	}
	if len(slow) == 0 {
		return
	}

	count := len(slow)
	what := fmt.Sprintf("The %s %s %s too slow.",
		choose(count, "disk of node", "disks of nodes"), enumerate(slow), choose(count, "is", "are"))
	means := fmt.Sprintf("A commit takes %s %v. Writes that need %s are slow or fail, as while another node restarts.",
		choose(count, "about", "up to"), longest.Round(50*time.Millisecond), choose(count, "this node", "these nodes"))
	j.add(Degraded, what, means, SpeedUpDisk)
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
