package redis

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/limit"
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// maxTransactionBytes limits the memory of the watched keys and the commands before EXEC.
const maxTransactionBytes = 8 << 20

var errTransactionSize = fmt.Errorf("%w: the transaction and its watched keys are too large, want at most %d bytes", coord.ErrInvalidRequest, maxTransactionBytes)

// abortion is the reply to EXEC after a command was rejected.
const abortion = "EXECABORT Transaction discarded because of previous errors."

// transaction holds what a client has sent from WATCH or MULTI to EXEC.
type transaction struct {
	open    bool // after MULTI
	broken  bool // a command was rejected
	bytes   int  // that count as memory of the client
	tasks   []command.Task
	watched map[string]*coord.Observation // by key; nil until the key was read
}

// grow accounts for more bytes of the transaction. If they do not fit, it breaks the transaction.
func (c *connection) grow(bytes int) *entry.Failure {
	x, err := &c.transaction, error(nil)
	switch {
	case x.bytes+bytes > maxTransactionBytes:
		err = errTransactionSize
	case x.bytes+bytes > limit.Large && !c.memory.HasRoom(bytes):
		err = entry.ErrNoMemory
	default:
		x.bytes += bytes
		c.memory.Hold(bytes)
		return nil
	}
	open := x.open
	c.discard()
	x.open, x.broken = open, true
	return c.fail(err, false)
}

// discard ends the transaction, and returns it.
func (c *connection) discard() transaction {
	x := c.transaction
	c.transaction = transaction{}
	c.memory.Hold(-x.bytes)
	return x
}

// queue adds a command of a size in bytes to the transaction. Invalid arguments are reported by EXEC.
func (c *connection) queue(t command.Task, size int) command.Task {
	if x := &c.transaction; !x.broken {
		if failure := c.grow(size); failure != nil {
			return command.Replied(rejection(failure))
		}
		x.tasks = append(x.tasks, t)
	}
	return command.Replied(resp.Status("QUEUED"))
}

func parseMulti(c *connection, _ [][]byte) command.Task {
	if c.transaction.open {
		return command.Rejected("ERR MULTI calls can not be nested")
	}
	c.transaction.open = true
	return command.Replied(resp.OK())
}

func parseDiscard(c *connection, _ [][]byte) command.Task {
	if !c.transaction.open {
		return command.Rejected("ERR DISCARD without MULTI")
	}
	c.discard()
	return command.Replied(resp.OK())
}

func parseUnwatch(c *connection, _ [][]byte) command.Task {
	if !c.transaction.open {
		c.discard()
	}
	return command.Replied(resp.OK())
}

func parseWatch(c *connection, args [][]byte) command.Task {
	if c.transaction.open {
		return command.Rejected("ERR WATCH inside MULTI is not allowed")
	}
	for _, key := range args[1:] {
		if _, again := c.transaction.watched[string(key)]; again {
			continue
		}
		if failure := c.grow(len(key) + argumentBytes); failure != nil {
			return command.Replied(rejection(failure))
		}
		if c.transaction.watched == nil {
			c.transaction.watched = map[string]*coord.Observation{}
		}
		c.transaction.watched[string(key)] = nil
	}
	seen := c.transaction.watched
	read := command.Task{Join: func([]resp.Reply) resp.Reply { return resp.OK() }}
	for _, argument := range args[1:] {
		key := string(argument)
		read.Steps = append(read.Steps, command.Step{Key: key, ReadOnly: true, Run: func(found *coord.State, _ time.Time) (coord.Mutation, resp.Reply) {
			if seen[key] == nil {
				seen[key] = new(found.Observe())
			}
			return command.Keep(resp.OK())
		}})
	}
	return read
}

func parseExec(c *connection, _ [][]byte) command.Task {
	if !c.transaction.open {
		return command.Rejected("ERR EXEC without MULTI")
	}
	x := c.discard()
	if x.broken {
		return command.Replied(resp.Error(abortion))
	}
	return command.Task{Serial: func() resp.Reply { return c.exec(&x) }}
}

// exec runs a transaction. If it names one key, it is one atomic change of that key.
func (c *connection) exec(x *transaction) resp.Reply {
	for _, seen := range x.watched {
		if seen == nil { // WATCH has failed
			return resp.Error(abortion)
		}
	}
	key, single, changes := x.key()
	if len(x.watched) == 1 && !x.usesKeys() {
		key, single = slices.Collect(maps.Keys(x.watched))[0], true
	}
	if len(x.watched) > 0 && len(x.tasks) > 0 {
		if _, found := x.watched[key]; !single || !found || len(x.watched) > 1 {
			return resp.Error("ERR WATCH works if the transaction names the watched key and no other; nothing was changed")
		}
	}
	if !single {
		return c.execEach(x.tasks)
	}
	jobs := []job{newJob(command.OnKey(command.Step{Key: key, ReadOnly: !changes, Run: x.run}))}
	defer c.drop(jobs)
	c.advance(jobs)
	return jobs[0].Reply
}

// execEach runs the commands of a transaction one after another, as one request. If an
// operation fails, the others do not run, and the reply is the failure of the whole.
func (c *connection) execEach(tasks []command.Task) resp.Reply {
	jobs, replies := make([]job, len(tasks)), make([]resp.Reply, len(tasks))
	defer c.drop(jobs)
	var steps [][]command.Step
	for i := range tasks {
		if len(tasks[i].Steps) > 0 {
			steps = append(steps, tasks[i].Steps)
		}
	}
	var group *entry.Group
	if len(steps) > 0 {
		var failure *entry.Failure
		if group, failure = c.admit(steps...); failure != nil {
			return rejection(failure)
		}
		defer group.Release()
	}
	for i := range jobs {
		jobs[i] = newJob(tasks[i])
		jobs[i].group, jobs[i].shared = group, true
		c.advance(jobs[i : i+1])
		if replies[i] = jobs[i].Reply; group != nil && group.Failure() != nil {
			return replies[i]
		}
	}
	return resp.Array(replies...)
}

// usesKeys reports whether a command needs any key.
func (x *transaction) usesKeys() bool {
	return slices.ContainsFunc(x.tasks, func(t command.Task) bool { return t.Serial != nil || len(t.Steps) > 0 })
}

// key returns the key of the transaction, if there is only one, and reports whether it may
// change.
func (x *transaction) key() (key string, single, changes bool) {
	for i := range x.tasks {
		if x.tasks[i].Serial != nil {
			return "", false, false
		}
		for j := range x.tasks[i].Steps {
			s := &x.tasks[i].Steps[j]
			if single && s.Key != key {
				return "", false, false
			}
			key, single, changes = s.Key, true, changes || !s.ReadOnly
		}
	}
	return key, single, changes
}

// run is the function of a transaction with one key. It applies each command in turn.
func (x *transaction) run(found *coord.State, now time.Time) (coord.Mutation, resp.Reply) {
	for _, seen := range x.watched {
		if !seen.Holds(found) {
			return command.Keep(resp.NullArray())
		}
	}
	state, last := *found, coord.Mutation{}
	replies := make([]resp.Reply, len(x.tasks))
	for i := range x.tasks {
		t := &x.tasks[i]
		if len(t.Steps) == 0 {
			replies[i] = t.Reply
			continue
		}
		of := make([]resp.Reply, len(t.Steps))
		for j := range t.Steps {
			var next coord.Mutation
			if next, of[j] = t.Steps[j].Run(&state, now); next.Kind != coord.MutationNone {
				last = next
				state = coord.State{Change: state.Change}
				if next.Kind == coord.MutationSet && (next.Expires == 0 || next.Expires > now.UnixNano()) {
					state.Exists, state.Value, state.Expires = true, next.Value, next.Expires
				}
			}
		}
		replies[i] = t.Result(of)
	}
	return last, resp.Array(replies...)
}
