package redis

import (
	"maps"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// maxTransactionBytes limits the commands between MULTI and EXEC.
const maxTransactionBytes = 8 << 20

// transaction holds the commands between MULTI and EXEC.
type transaction struct {
	open    bool
	broken  bool // a command was refused
	bytes   int
	tasks   []task
	watched map[string]watched // by key
}

// watched is what WATCH has found.
type watched struct {
	exists bool
	change coord.ChangeID
}

// queue adds a command to the transaction. Invalid arguments are reported by EXEC.
func (x *transaction) queue(t task) task {
	x.bytes += 64
	for i := range t.steps {
		x.bytes += len(t.steps[i].key) + 256
		if t.steps[i].write != nil {
			x.bytes += len(t.steps[i].write.value)
		}
	}
	if x.bytes > maxTransactionBytes {
		x.broken, x.tasks = true, nil
		return refused("ERR the transaction is too large")
	}
	if !x.broken {
		x.tasks = append(x.tasks, t)
	}
	return answered(status("QUEUED"))
}

func parseMulti(c *connection, _ [][]byte) task {
	if c.transaction.open {
		return refused("ERR MULTI calls can not be nested")
	}
	c.transaction.open = true
	return answered(ok)
}

func parseDiscard(c *connection, _ [][]byte) task {
	if !c.transaction.open {
		return refused("ERR DISCARD without MULTI")
	}
	c.transaction = transaction{}
	return answered(ok)
}

func parseUnwatch(c *connection, _ [][]byte) task {
	if !c.transaction.open {
		c.transaction.watched = nil
	}
	return answered(ok)
}

func parseWatch(c *connection, args [][]byte) task {
	if c.transaction.open {
		return refused("ERR WATCH inside MULTI is not allowed")
	}
	if c.transaction.watched == nil {
		c.transaction.watched = map[string]watched{}
	}
	seen := c.transaction.watched
	read := task{join: func([]reply) reply { return ok }}
	for _, key := range args[1:] {
		read.steps = append(read.steps, step{key: string(key), readOnly: true, run: func(found *coord.State, _ time.Time) (coord.Mutation, reply) {
			if _, again := seen[string(key)]; !again {
				seen[string(key)] = watched{found.Exists, found.Change}
			}
			return keep(ok)
		}})
	}
	return read
}

func parseExec(c *connection, _ [][]byte) task {
	x := c.transaction
	if !x.open {
		return refused("ERR EXEC without MULTI")
	}
	c.transaction = transaction{}
	if x.broken {
		return refused("EXECABORT Transaction discarded because of previous errors.")
	}
	return task{alone: func() reply { return c.exec(&x) }}
}

// exec runs a transaction. If it names one key, it is one atomic change of that key.
func (c *connection) exec(x *transaction) reply {
	key, single, changes := x.key()
	if len(x.watched) == 1 && !x.keyed() {
		key, single = slices.Collect(maps.Keys(x.watched))[0], true
	}
	if len(x.watched) > 0 && len(x.tasks) > 0 {
		if _, ok := x.watched[key]; !single || !ok || len(x.watched) > 1 {
			return failure("ERR WATCH works if the transaction names the watched key and no other; nothing was changed")
		}
	}
	if single {
		t := []task{onKey(step{key: key, readOnly: !changes, run: x.run})}
		c.execute(t)
		return t[0].answer
	}
	answers := make([]reply, len(x.tasks))
	for i := range x.tasks {
		c.execute(x.tasks[i : i+1])
		answers[i] = x.tasks[i].answer
	}
	return array(answers...)
}

// keyed reports whether a command needs any key.
func (x *transaction) keyed() bool {
	return slices.ContainsFunc(x.tasks, func(t task) bool { return t.alone != nil || len(t.steps) > 0 })
}

// key returns the key of the transaction, if there is only one, and reports whether it may
// change.
func (x *transaction) key() (key string, single, changes bool) {
	for i := range x.tasks {
		if x.tasks[i].alone != nil {
			return "", false, false
		}
		for j := range x.tasks[i].steps {
			s := &x.tasks[i].steps[j]
			if single && s.key != key {
				return "", false, false
			}
			key, single, changes = s.key, true, changes || !s.readOnly
		}
	}
	return key, single, changes
}

// run is the function of a transaction with one key: that of each command in turn.
func (x *transaction) run(found *coord.State, now time.Time) (coord.Mutation, reply) {
	for _, seen := range x.watched {
		if seen.exists != found.Exists || seen.exists && seen.change != found.Change {
			return keep(nullArray)
		}
	}
	state, last := *found, coord.Mutation{}
	answers := make([]reply, len(x.tasks))
	for i := range x.tasks {
		t := &x.tasks[i]
		if len(t.steps) == 0 {
			answers[i] = t.answer
			continue
		}
		of := make([]reply, len(t.steps))
		for j := range t.steps {
			var next coord.Mutation
			if next, of[j] = t.steps[j].run(&state, now); next.Kind != coord.MutationNone {
				last = next
				state = coord.State{Change: state.Change}
				if next.Kind == coord.MutationSet && (next.Expires == 0 || next.Expires > now.UnixNano()) {
					state.Exists, state.Value, state.Expires = true, next.Value, next.Expires
				}
			}
		}
		answers[i] = t.result(of)
	}
	return last, array(answers...)
}
