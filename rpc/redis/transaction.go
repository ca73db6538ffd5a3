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

var errTransactionSize = fmt.Errorf("%w: want at most %d bytes of commands and watched keys"+pipelineAdvice, coord.ErrTransactionLimit, maxTransactionBytes)

// pipelineAdvice ends the error of a transaction beyond a limit.
const pipelineAdvice = "; if it need not be atomic, use a pipeline without MULTI"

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
		read.Steps = append(read.Steps, command.Step{Key: key, ReadOnly: true, Other: command.PreserveOther, Run: func(found *coord.State, _ time.Time) (coord.Mutation, resp.Reply) {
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
	t := x.task()
	if !slices.ContainsFunc(x.tasks, func(t command.Task) bool { return t.Serial != nil }) {
		return t
	}
	return command.Task{Serial: func(command.Keyspace) resp.Reply { return c.execWithListings(t, x.tasks) }}
}

// task returns the transaction as one atomic task.
func (x *transaction) task() command.Task {
	j := command.Joint{Reads: slices.Collect(maps.Keys(x.watched)), Run: x.run}
	for i := range x.tasks {
		j.Declare(&x.tasks[i])
	}
	t := j.Task()
	t.Guard = func() *resp.Reply {
		for _, seen := range x.watched {
			if seen == nil { // WATCH has failed
				return new(resp.Error(abortion))
			}
		}
		return nil
	}
	return t
}

// run applies each command in turn, unless a watched key has changed.
func (x *transaction) run(keys *coord.Draft) resp.Reply {
	for key, seen := range x.watched {
		if !seen.Holds(new(keys.Get(key))) {
			return resp.NullArray()
		}
	}
	replies := make([]resp.Reply, len(x.tasks))
	for i := range x.tasks {
		replies[i] = x.tasks[i].RunOn(keys)
	}
	return resp.Array(replies...)
}

// execWithListings runs a transaction, and then those of its commands that list keys.
func (c *connection) execWithListings(t command.Task, tasks []command.Task) resp.Reply {
	jobs := []job{newJob(t)}
	defer c.drop(jobs)
	c.advance(jobs)
	replies := jobs[0].Reply.Elements()
	if len(replies) == 0 {
		return jobs[0].Reply // nothing has run
	}
	for i := range tasks {
		if tasks[i].Serial != nil {
			replies[i] = tasks[i].Serial(c)
		}
	}
	return resp.Array(replies...)
}
