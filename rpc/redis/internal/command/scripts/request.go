package scripts

import (
	"errors"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/limit"
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
	"github.com/pairdb/coordinator/rpc/redis/internal/script/lua"
)

// smallBudget is that of a run on a goroutine that others need. Like the full one, it is for all scripts
// of a request together. Its steps end a run long before its time does, unless the machine is overloaded.
func smallBudget() lua.Budget {
	return lua.Budget{Steps: 30_000, Bytes: 1 << 20, Time: 50 * time.Millisecond}
}

// fullBudget is limited because those who have waited a second for a key abort its transaction.
func fullBudget() lua.Budget {
	return lua.Budget{Steps: fullSteps, Bytes: 128 << 20, Time: time.Second}
}

const (
	fullSteps = 20_000_000
	// totalSteps bounds all runs of a request together.
	totalSteps = 5 * fullSteps
	// smallBlockBytes is the small budget of a MULTI block; see Request.Affords.
	smallBlockBytes = 2 << 20
)

// Request is one atomic operation whose cost is known only when it runs: a script, or a MULTI block with
// any number of scripts. Its runs follow each other, so it needs no lock.
type Request struct {
	runner *Runner
	tenant string
	memory resp.Memory
	now    time.Time // for runs without keys
	calls  []*call
	names  names

	block *command.MultiKey // all commands, and the keys that they are known to touch
	// alone is set if the request must not run beside other commands of its connection: it touches
	// keys that they cannot expect, or takes long.
	alone  bool
	long   bool // the small budget is not enough
	spent  int  // steps, in all runs
	held   int  // bytes of a large reply
	listed int  // bytes of listings

	run *run // the current one
}

// NewRequest returns a request without scripts.
func (r *Runner) NewRequest(client Client) *Request {
	return &Request{runner: r, tenant: client.Tenant(), memory: client.Memory()}
}

// add adds a script. The result runs it, and has its first keys.
func (r *Request) add(c *call, now time.Time) *command.MultiKey {
	r.calls, r.now = append(r.calls, c), now
	r.names.add(c.db, c.input.Keys)
	first, err := c.probe(now, smallBudget())
	r.long = r.long || err != nil && !errors.Is(err, errFirstKey)
	r.alone = r.alone || slices.ContainsFunc(first.Keys(), r.names.lacks)
	first.Bytes, first.Run = c.bytes, func(keys *coord.Draft) resp.Reply { return r.run.script(c, keys) }
	return &first
}

// Task returns the cheapest atomic task for commands among which are the scripts of the request.
func (r *Request) Task(m *command.MultiKey) command.Task {
	r.block = m
	keys := m.Keys()
	switch {
	case r.long || slices.ContainsFunc(keys, func(key string) bool { return key != keys[0] }):
	case len(keys) > 0:
		return command.OnKey(keys[0], r.onKey(keys[0]))
	default:
		if _, reply, finished := r.attempt(func(string) (coord.State, bool) { return coord.State{}, false }, r.now); finished {
			r.end(false)
			return command.Replied(reply)
		}
	}
	return command.Task{Steps: []command.Step{r.transaction()}}
}

// Affords reports whether the current run may go on after the commands of its block have handled so many
// bytes. If not, the run does not count, and another one with the full budget follows.
func (r *Request) Affords(bytes int) bool {
	if r.run.small && bytes > smallBlockBytes {
		r.run.cutShort = true
		return false
	}
	return true
}

// unfinished is the reply of an operation that has given up. No real status has a line break.
const unfinished = "\n"

func isUnfinished(reply resp.Reply) bool { return reply.IsStatus() && reply.Text() == unfinished }

// onKey returns the step that runs the request as an operation on one key.
func (r *Request) onKey(key string) *command.Script {
	op := r.block.SingleKey(len(r.block.Writes) == 0 && r.readOnly(), func(found *coord.State, now time.Time) (coord.Mutation, resp.Reply) {
		changes, reply, finished := r.attempt(func(name string) (coord.State, bool) {
			if name != key {
				return coord.State{}, false
			}
			return *found, true
		}, now)
		if !finished || !r.hasRoom(reply.Size()) {
			return command.Keep(resp.Status(unfinished))
		}
		return changes[key], reply
	})
	return &command.Script{Op: op, Keys: r.names.besides(key), Alone: r.alone, Ended: func(reply resp.Reply, failed bool) *command.Step {
		if !failed && isUnfinished(reply) {
			return new(r.transaction())
		}
		r.end(failed)
		return nil
	}}
}

func (r *Request) readOnly() bool {
	return !slices.ContainsFunc(r.calls, func(c *call) bool { return !c.readOnly })
}

// attempt runs the request with the small budget, and reports whether that and the keys were enough.
func (r *Request) attempt(get func(string) (coord.State, bool), now time.Time) (map[string]coord.Mutation, resp.Reply, bool) {
	changes, reply := r.execute(get, now, smallBudget())
	r.long = r.run.cutShort && len(r.run.missing) == 0
	return changes, reply, !r.run.cutShort && len(r.run.missing) == 0
}

func (r *Request) execute(get func(string) (coord.State, bool), now time.Time, budget lua.Budget) (map[string]coord.Mutation, resp.Reply) {
	r.run = &run{names: &r.names, get: get, account: lua.Account{Limit: budget}, small: budget == smallBudget()}
	keys := coord.NewDraft(r.run.fetch, now)
	reply := r.block.Run(keys)
	r.spent += r.run.account.Used.Steps
	if r.run.changes = keys.Changes(); len(r.run.missing) > 0 {
		return nil, resp.Reply{}
	}
	return r.run.changes, reply
}

// transaction returns the step that runs the request as a transaction. It declares the keys that an
// unfinished run has asked for.
func (r *Request) transaction() command.Step {
	t := &command.Transaction{Bytes: r.block.Bytes}
	t.Reads, t.Writes, t.Run = r.block.Reads, r.block.Writes, r.transact
	t.Expected = func(key string) bool { return !r.names.lacks(key) }
	if r.run != nil {
		r.alone = r.alone || slices.ContainsFunc(r.run.missing, r.names.lacks)
		// Keys outside KEYS stay undeclared, so that the transaction's limit on such keys applies.
		t.Reads = slices.Concat(t.Reads, slices.DeleteFunc(r.run.missing, r.names.lacks))
		for _, key := range t.Reads {
			if _, changed := r.run.changes[key]; changed {
				t.Writes = append(t.Writes, key)
			}
		}
	}
	alone, keys := r.alone || r.long, slices.Concat(t.Writes, t.Reads, r.names.stored)
	s := command.Step{Op: &command.Script{
		Op: t, Keys: keys, Alone: alone, Divisible: len(r.calls) == 0,
		Ended: func(reply resp.Reply, failed bool) *command.Step {
			if failed || !isUnfinished(reply) {
				r.end(failed)
				return nil
			}
			if alone { // else earlier commands may still be waiting, and the listing would miss their keys
				r.calls[0].listings.err = r.fetchListing()
			}
			r.alone = true
			return new(r.transaction())
		},
	}}
	if len(keys) > 0 {
		s.Key = keys[0]
	}
	return s
}

// transact implements coord.TransactionFunc.
func (r *Request) transact(get func(string) (coord.State, bool), now time.Time) (map[string]coord.Mutation, any, error) {
	if !r.long {
		if changes, reply, _ := r.attempt(get, now); !r.long {
			r.run.guess()
			return changes, reply, r.hold(reply.Size())
		}
	}
	if r.spent > totalSteps-fullSteps {
		r.runner.outcomes[Exceeded].Add(1)
		r.calls = nil
		return nil, failure(&lua.BoundError{Limit: totalSteps, Unit: "steps in all its runs"}), nil
	}
	release, err := r.runner.slots.take(r.tenant)
	if err != nil {
		return nil, nil, err
	}
	defer release()
	changes, reply := r.execute(get, now, fullBudget())
	r.run.guess()
	return changes, reply, r.hold(reply.Size())
}

// hold counts a reply as memory of the client until its transaction has ended.
func (r *Request) hold(bytes int) error {
	r.memory.Hold(-r.held)
	if r.held = 0; !r.hasRoom(bytes) {
		return entry.ErrNoMemory
	}
	r.held = bytes
	r.memory.Hold(bytes)
	return nil
}

func (r *Request) hasRoom(bytes int) bool { return bytes <= limit.Large || r.memory.HasRoom(bytes) }

// end counts the outcomes. Failed is set if the operation has failed.
func (r *Request) end(failed bool) {
	if r.held > 0 {
		r.memory.Hold(-r.held)
	}
	if r.listed > 0 {
		r.memory.Hold(-r.listed)
	}
	for _, c := range r.calls {
		outcome := Outcome(c.outcome.Load())
		if failed {
			outcome = Failed
		}
		r.runner.outcomes[outcome].Add(1)
	}
}
