package verdict

import "github.com/pairdb/coordinator/coord"

// judgeGroups says when regrouping would help. That is advice and no fault, so the verdict stays as it is.
func (j *judgement) judgeGroups() {
	if !j.Status.RegroupingHelps || j.failing() {
		return
	}
	means := "In full groups of three, fewer pairs of nodes share keys, " +
		"so two failures make keys unavailable less often."
	if len(j.Status.Nodes) <= coord.UsualReplicationFactor {
		means = "It pays once the cluster grows, but is cheapest before that: " +
			"now it copies no key of a tenant with at least three replicas."
	}
	j.add(OK, "Regrouping the storage nodes would help.", means, Regroup)
}
