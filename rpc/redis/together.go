package redis

import (
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
)

// readTogether runs a command that reads more keys than a transaction may have, at one moment. If the result is false,
// the command must run key by key.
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
	if !e.gate.ReadsTogether(reads) {
		return false
	}

	group := e.admit(j)
	if group == nil {
		return true
	}
	for range j.Steps {
		e.takeRate(group)
	}
	group.Release()

	together, err := e.gate.ReadTogether(e.ctx, reads, coord.MaxWholeBytes)
	if err != nil {
		e.refuse(j, err, true)
		return true
	}
	defer together.End()
	if !together.Complete() {
		return false
	}
	j.together = together
	e.runSteps(j)
	j.together = nil
	return true
}
