package verdict

import (
	"fmt"
	"maps"
	"slices"
)

// judgeOverdue names the coordinators for which restarted nodes have waited in vain.
func (j *judgement) judgeOverdue() {
	for _, id := range slices.Sorted(maps.Keys(j.Overdue)) {
		nodes := j.Overdue[id]
		what := fmt.Sprintf("Coordinator %s has not reached %s %s since %s start.",
			id, choose(len(nodes), "node", "nodes"), enumerate(nodes), choose(len(nodes), "its", "their"))
		j.add(Degraded, what, "Readiness no longer waits for it. Its requests may fail if another node stops.",
			RestoreAccess, "the status of "+id+" has the error.")
	}
}
