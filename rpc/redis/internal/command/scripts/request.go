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

// smallBudget limits a run outside a transaction. A budget covers all scripts of a request together.
// The steps run out long before the time does, unless the machine is overloaded.
func smallBudget() lua.Budget {
	return lua.Budget{Steps: 30_000, Bytes: 1 << 20, Time: 50 * time.Millisecond}
}

// fullBudget limits a run in a transaction. Other requests abort a transaction after waiting a second for a key.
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

// Request is one atomic operation whose cost is known only at run time: a script, or a MULTI block with
// any number of scripts. A request may run several times, but never concurrently, so no lock is needed.
type Request struct {
	runner *Runner
	space  command.Keyspace
	memory resp.Memory
	now    time.Time // now is the time for runs that touch no key.
	calls  []*call
	names  names

	block *command.MultiKey // block runs all commands, and lists the keys known so far.
	// alone is set if the request lists keys, or touches keys that are not in KEYS. No other command of the
	// connection may then run at the same time.
	alone    bool
	admitted bool // admitted is set once a stage has passed the tenant's limits.
	long     bool // long is set if the small budget is not enough.
	spent    int  // spent counts the steps of all runs.
	held     int  // held is the size of the reply that counts as the client's memory.
	listed   int  // listed is the size of the listings that count as the client's memory.

	run    *run          // run is the current or last run.
	budget *coord.Budget // budget belongs to the current transaction, and is nil in the earlier stages.
}

// NewRequest returns a request without scripts.
func (r *Runner) NewRequest(client Client) *Request {
	return &Request{runner: r, space: client, memory: client.Memory()}
}

// add adds a script to the request. The result runs the script, and has the keys of the script's first command.
func (r *Request) add(c *call, now time.Time) *command.MultiKey {
	r.calls, r.now = append(r.calls, c), now
	r.names.add(c.db, c.input.Keys)
	var first command.MultiKey
	var err error
	refused := r.space.Compute(func() { first, err = c.probe(now, smallBudget()) }) // A transaction needs no probe.
	r.long = r.long || refused != nil || err != nil && !errors.Is(err, errFirstKey)
	r.alone = r.alone || slices.ContainsFunc(first.Keys(), r.names.lacks)
	first.Bytes, first.Run = c.bytes, func(keys *command.Draft) resp.Reply { return r.run.script(c, keys) }
	return &first
}

// Task returns the cheapest atomic task for m, whose commands include the scripts of the request.
func (r *Request) Task(m *command.MultiKey) command.Task {
	r.block = m
	keys := m.Keys()
	switch {
	case r.long || slices.ContainsFunc(keys, func(key string) bool { return key != keys[0] }):
	case len(keys) > 0:
		return command.OnKey(keys[0], r.onKey(keys[0]))
	case len(r.calls) == 0: // The tenant's limits apply to a script without keys, too.
		if _, reply, finished := r.attempt(func(string) (coord.State, bool) { return coord.State{}, false }, r.now); finished {
			r.end(false)
			return command.Replied(reply)
		}
	}
	return command.Task{Steps: []command.Step{r.transaction()}}
}

// Affords reports whether the current run may go on after the block's commands have handled so many
// bytes. If not, the run is discarded, and a run with the full budget follows.
func (r *Request) Affords(bytes int) bool {
	if r.run.small && bytes > smallBlockBytes {
		r.run.cutShort = true
		return false
	}
	return true
}

// unfinished is the status reply of a stage that needs a further stage. No real status has a line break.
const unfinished = "\n"

func isUnfinished(reply resp.Reply) bool {
	return reply.Kind() == resp.KindStatus && reply.Text() == unfinished
}

// onKey returns the stage that runs the request as an operation on one key.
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
	return &command.Script{Op: op, Keys: r.names.besides(key), Alone: r.alone, Cost: r.cost(), Ended: func(reply resp.Reply, failed bool) *command.Step {
		if !failed && isUnfinished(reply) {
			r.admitted = true
			return new(r.transaction())
		}
		r.end(failed)
		return nil
	}}
}

// cost returns command.Script.Cost. The work of a Lua script is unknown, so a script never counts as cheap.
func (r *Request) cost() int { return len(r.calls) * (coord.CheapBytes + 1) }

func (r *Request) readOnly() bool {
	return !slices.ContainsFunc(r.calls, func(c *call) bool { return !c.readOnly })
}

// attempt runs the request with the small budget, and reports whether the budget and the available keys sufficed.
func (r *Request) attempt(get func(string) (coord.State, bool), now time.Time) (map[string]coord.Mutation, resp.Reply, bool) {
	changes, reply := r.execute(get, now, smallBudget())
	r.long = r.run.cutShort && len(r.run.missing) == 0
	return changes, reply, !r.run.cutShort && len(r.run.missing) == 0
}

func (r *Request) execute(get func(string) (coord.State, bool), now time.Time, budget lua.Budget) (map[string]coord.Mutation, resp.Reply) {
	r.run = &run{names: &r.names, get: get, account: lua.Account{Limit: budget}, small: budget == smallBudget()}
	changes, reply := command.Atomically(r.run.fetch, now, r.budget, r.block.Run)
	r.spent += r.run.account.Used.Steps
	if r.run.changes = changes; len(r.run.missing) > 0 {
		return nil, resp.Reply{}
	}
	return r.run.changes, reply
}

// transaction returns the stage that runs the request as a transaction. The transaction declares the keys that
// an unfinished run has asked for.
func (r *Request) transaction() command.Step {
	t := &command.Transaction{Bytes: r.block.Bytes, Continues: r.admitted}
	t.Reads, t.Writes, t.Run = r.block.Reads, r.block.Writes, r.transact
	r.budget = &t.Budget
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
		Op: t, Keys: keys, Alone: alone, Cost: r.cost(), Divisible: len(r.calls) == 0,
		Ended: func(reply resp.Reply, failed bool) *command.Step {
			if failed || !isUnfinished(reply) {
				r.end(failed)
				return nil
			}
			if alone { // Otherwise earlier commands may still be waiting, and the listing would miss their keys.
				r.calls[0].listings.err = r.fetchListing()
			}
			r.alone, r.admitted = true, true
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
	budget := fullBudget()
	budget.Time = min(budget.Time, max(time.Until(r.budget.Deadline), 1))
	changes, reply := r.execute(get, now, budget)
	r.run.guess()
	return changes, reply, r.hold(reply.Size())
}

// hold counts the bytes of a reply as the client's memory until the transaction has ended.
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

// end releases the request's memory, and counts the outcome of each script. If failed is set, all scripts have failed.
func (r *Request) end(failed bool) {
	if bytes := r.held + r.listed; bytes > 0 {
		r.memory.Hold(-bytes)
	}
	for _, c := range r.calls {
		outcome := Outcome(c.outcome.Load())
		if failed {
			outcome = Failed
		}
		r.runner.outcomes[outcome].Add(1)
	}
}
