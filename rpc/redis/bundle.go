package redis

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/panics"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/limit"
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// Several commands share a transaction only while it can still commit in one round.
const (
	minBundleKeys  = 2
	maxBundleKeys  = coord.SharedRoundKeys
	maxBundleBytes = coord.SharedRoundKeys * coord.ShortValueBytes
)

// lockedCopies is how often a transaction with locks is charged for a value that it replaces by one of the same size.
const lockedCopies = 5

var (
	errBundleSize = fmt.Errorf("%w: want at most %d bytes of replies, and %d of memory for collections",
		coord.ErrTransactionLimit, coord.MaxCollectedBytes, maxBlockMemory)
	errBundleFault = errors.New("a command of the pipeline must run alone")
)

// bundle is a transaction that runs one command with several keys, or consecutive commands of a pipeline.
// Each command gets the reply that it would get alone.
type bundle struct {
	entry.Transaction
	memory resp.Memory
	jobs   []*job
	keys   command.MultiKey

	// These fields describe the latest run of the transaction's function.
	replies []resp.Reply
	fetched int // fetched is the size of the values that the commands have found.
	reread  int // reread is the size of those that they have found again.
}

func (b *bundle) add(j *job) {
	b.jobs = append(b.jobs, j)
	b.keys.Declare(&j.Task)
	b.Cost += j.totalCost()
}

// totalCost estimates the CPU work of all of the command's operations, as bytes to handle.
func (j *job) totalCost() int {
	if script := j.Script(); script != nil {
		return j.cost + script.Cost
	}
	return j.cost * len(j.Steps)
}

// operations returns how many keys the commands name, with repetitions.
func (b *bundle) operations() int { return len(b.keys.Reads) + len(b.keys.Writes) }

// runPipelined runs the first commands in one transaction, which keeps their order at a fraction of the cost of running
// them one by one. If the result is false, nothing has happened, and the first command must run alone.
func (e *executor) runPipelined(jobs []job) bool {
	// A transaction always has the level quorum. It would defeat the purpose of either other level.
	if len(jobs) == 1 || e.gate.DefaultLevel() != coord.Quorum {
		return false
	}
	if e.sizing.alone > 0 {
		e.sizing.alone--
		return false
	}

	b := e.gather(jobs)
	if len(b.jobs) < 2 {
		return false
	}

	// The cause of a failure may be one command's grant, size or busy key. That must not fail the others.
	b.Superseded = func(error) bool { return true }
	if ended := e.runBundle(b, nil); !ended {
		e.sizing.alone = len(b.jobs) - 1
		return false
	}
	e.sizing.adapt(b)
	return true
}

// sizing chooses how many commands of a connection share a transaction, whose values are unknown in advance.
type sizing struct {
	keys  int // keys limits the next bundle, and is 0 before the first.
	alone int // alone is how many pipelined commands run one by one before the next bundle.
}

// firstBundleKeys returns how many keys a connection's first bundle may have.
func (e *executor) firstBundleKeys() int {
	limiter := e.gate.Limiter()
	limiter.Refresh(e.tenant)
	if limiter.HasByteRate(e.tenant) {
		return minBundleKeys // Many large values would overdraw the rate, and get the tenant's requests rejected.
	}
	return maxBundleKeys
}

// adapt expects the next commands to find values like those of b.
func (s *sizing) adapt(b *bundle) {
	perKey := max(b.fetched/b.Operations, 1)
	s.keys = max(min(roundBytes/perKey, 2*s.keys, maxBundleKeys), minBundleKeys)
	if len(b.Writes) > 0 && perKey > coord.CheapBytes {
		s.alone = maxBatch // A lock writes a value again, which costs more than the shared transaction saves.
	}
}

// gather returns the longest sequence of the first commands that can share a transaction.
func (e *executor) gather(jobs []job) *bundle {
	if e.sizing.keys == 0 {
		e.sizing.keys = e.firstBundleKeys()
	}

	// A tenant that is near its byte rate must not be rejected for the further cost of a transaction.
	maxBytes := min(maxBundleBytes, e.gate.Limiter().SpareBytes(e.tenant)/lockedCopies)

	b := &bundle{}
	for i := range jobs {
		j := &jobs[i]
		if j.done {
			continue
		}
		if b.Cost+j.totalCost() > maxBytes || !e.mayJoin(b, j) {
			break
		}
		b.add(j)
	}
	return b
}

// mayJoin reports whether j can be the next command of b.
func (e *executor) mayJoin(b *bundle, j *job) bool {
	if !j.Composable() || e.halt.stops(j) {
		return false
	}

	// A script works on the stored form of its value, and would bypass what earlier commands have decoded.
	if j.Script() != nil && slices.Contains(b.keys.Keys(), j.Steps[0].Key) {
		return false
	}

	// A unique index judges only a transaction's result, and would let a command take a value that a later one frees.
	var own command.MultiKey
	own.Declare(&j.Task)
	unique := slices.ContainsFunc(own.Writes, func(key string) bool { return e.gate.HasUniqueIndex(e.tenant, key) })
	return !unique && b.operations()+len(own.Reads)+len(own.Writes) <= e.sizing.keys
}

// runAtomically runs a command with several keys as a transaction. If the result is false, nothing has happened, and
// the command must run key by key.
func (e *executor) runAtomically(j *job) bool {
	// A read at the level one may be stale anyway, and must not need a majority.
	stale := !j.writes && e.gate.DefaultLevel() == coord.One
	if !j.Composable() || (j.Divisible && (stale || len(j.Steps) > coord.MaxTransactionKeys)) {
		return false
	}

	b := &bundle{}
	b.add(j)
	// Key by key, a read would show several moments, and the level quorum promises one.
	divisible := j.Divisible && (j.writes || e.gate.DefaultLevel() != coord.Quorum)
	b.Superseded = func(err error) bool { return divisible && errors.Is(err, coord.ErrTransactionLimit) }
	if len(j.Steps) > coord.MaxTransactionKeys {
		return e.runBundle(b, nil) // The command must not wait for the tenant's rate, only to be refused.
	}

	group := e.admit(j)
	if group == nil {
		return true
	}
	defer group.Release()

	// The command keeps the tenant's pace. Its last turn comes afterwards, to wait for the values that it has fetched.
	for range len(j.Steps) - 1 {
		e.takeRate(group)
	}
	defer e.takeRate(group)
	return e.runBundle(b, group)
}

// runBundle ends the commands of b, unless the transaction fails without effect and b.Superseded accepts the error.
// Without a group, the transaction is admitted like any other.
func (e *executor) runBundle(b *bundle, group *entry.Group) (ended bool) {
	b.memory = e.memory
	b.Reads = b.keys.Reads
	b.Writes = b.keys.Writes
	b.Bytes = b.keys.Bytes
	b.Operations = b.operations()
	b.Blind = !slices.ContainsFunc(b.jobs, func(j *job) bool { return !j.Blind() })
	b.Run = b.run
	b.Scripted = slices.ContainsFunc(b.jobs, func(j *job) bool { return j.Script() != nil })

	o := e.newOperation()
	defer e.release(o)
	o.Group = group
	e.round.left.Store(1)
	e.start(o, "", (*command.Transaction)(&b.Transaction), b.Cost)
	<-e.round.ended

	switch {
	case o.Superseded:
		return false
	case o.Failure != nil:
		e.failBundle(b, o)
		return true
	}

	bytes := 0
	for i, j := range b.jobs {
		j.settle(b.replies[i], false)
		size := j.Reply.Size()
		j.held += size
		bytes += size
	}
	e.memory.Hold(bytes)
	e.chargeReply(bytes, b.fetched+b.reread)
	return true
}

// failBundle ends all commands of b with the failure of their transaction.
func (e *executor) failBundle(b *bundle, o *entry.Operation) {
	for _, j := range b.jobs {
		own := *o.Failure
		if errors.Is(o.Err, coord.ErrTransactionLimit) {
			own.Message += "; if it need not be atomic, send several commands"
		}
		if !j.writes {
			own.Outcome = coord.NotApplied.String()
		}
		j.settle(rejection(&own), true)
		e.halt.note(&own, j.writes, time.Since(o.Began))
	}
}

// settle ends a command whose own operations have not run.
func (j *job) settle(reply resp.Reply, failed bool) {
	if script := j.Script(); script != nil {
		script.Ended(reply, failed)
	}
	j.Reply = reply
	j.done = true
}

// run implements coord.TransactionFunc.
func (b *bundle) run(view coord.ReadView) (map[string]coord.Mutation, any, error) {
	b.fetched = 0
	get := func(key string) (coord.State, bool) {
		found, ok := view.Get(key)
		b.fetched += len(found.Value)
		return found, ok
	}

	var err error
	changes, _ := command.Atomically(get, view.Now, &b.Budget, func(keys *command.Draft) resp.Reply {
		err = b.runCommands(keys)
		b.reread = keys.Reread()
		if err != nil {
			keys.Discard()
		}
		return resp.Reply{}
	})
	return changes, nil, err
}

// runCommands applies each command in turn. After an error, the working copy may have a part of a command's changes.
func (b *bundle) runCommands(keys *command.Draft) (err error) {
	if len(b.jobs) > 1 {
		// The command panics again when it runs alone, and is reported then.
		defer panics.Handle(func(error) { err = errBundleFault })
	}

	b.replies = make([]resp.Reply, len(b.jobs))
	replied := 0
	for i, j := range b.jobs {
		b.replies[i] = j.RunOn(keys)
		replied += b.replies[i].Size()
		switch script := j.Script(); {
		case b.replies[i].IsRefusal(), script != nil && script.Unfinished(b.replies[i]):
			return errBundleFault
		case replied > coord.MaxCollectedBytes, keys.Allocated > maxBlockMemory:
			return errBundleSize
		}

		// The transaction has reserved memory only for the stored values, but replies can be much larger.
		if more := replied - b.fetched; more > limit.Large && !b.memory.HasRoom(more) {
			return limit.ErrNoMemory
		}
	}
	return nil
}
