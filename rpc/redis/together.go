package redis

import (
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
)

// readTogether runs a command that reads more keys than a transaction may have, at one moment. The result is false
// for any other command, and at a level that promises no moment.
func (e *executor) readTogether(j *job) (ran bool) {
	if !j.Divisible || j.writes || len(j.Steps) <= coord.MaxTransactionKeys {
		return false
	}
	if len(j.Steps) > coord.MaxReadKeys {
		e.refuse(j, check.Invalid("the command reads %d keys, want at most %d", len(j.Steps), coord.MaxReadKeys), true)
		return true
	}
	reads := make([]entry.KeyRequest, len(j.Steps))
	for i, s := range j.Steps {
		reads[i] = e.request(s.Key, s.Op.(command.KeyOp))
	}
	if !e.gate.ReadsTogether(reads[0].Consistency, len(reads)) {
		return false
	}

	if group, _ := e.groupOf(j); group.Invalid() != nil {
		e.refuse(j, group.Invalid(), true)
		return true
	}
	together, err := e.gate.ReadWhole(e.ctx, reads)
	if err != nil {
		e.refuse(j, err, true)
		return true
	}
	defer together.End()
	j.together = together
	e.runSteps(j)
	j.together = nil
	return true
}
