package redis

import (
	"maps"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// maxTransactionBytes limits the commands between MULTI and EXEC.
const maxTransactionBytes = 8 << 20

// transaction holds the commands between MULTI and EXEC.
type transaction struct {
	open    bool
	broken  bool // a command was rejected
	bytes   int
	tasks   []command.Task
	watched map[string]watched // by key
}

// watched is what WATCH has found.
type watched struct {
	exists bool
	change coord.ChangeID
}

// queue adds a command to the transaction. Invalid arguments are reported by EXEC.
func (x *transaction) queue(t command.Task) command.Task {
	x.bytes += 64
	for i := range t.Steps {
		x.bytes += len(t.Steps[i].Key) + 256
		if t.Steps[i].Write != nil {
			x.bytes += len(t.Steps[i].Write.Value)
		}
	}
	if x.bytes > maxTransactionBytes {
		x.broken, x.tasks = true, nil
		return command.Rejected("ERR the transaction is too large")
	}
	if !x.broken {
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
	c.transaction = transaction{}
	return command.Replied(resp.OK())
}

func parseUnwatch(c *connection, _ [][]byte) command.Task {
	if !c.transaction.open {
		c.transaction.watched = nil
	}
	return command.Replied(resp.OK())
}

func parseWatch(c *connection, args [][]byte) command.Task {
	if c.transaction.open {
		return command.Rejected("ERR WATCH inside MULTI is not allowed")
	}
	if c.transaction.watched == nil {
		c.transaction.watched = map[string]watched{}
	}
	seen := c.transaction.watched
	read := command.Task{Join: func([]resp.Reply) resp.Reply { return resp.OK() }}
	for _, key := range args[1:] {
		read.Steps = append(read.Steps, command.Step{Key: string(key), ReadOnly: true, Run: func(found *coord.State, _ time.Time) (coord.Mutation, resp.Reply) {
			if _, again := seen[string(key)]; !again {
				seen[string(key)] = watched{found.Exists, found.Change}
			}
			return command.Keep(resp.OK())
		}})
	}
	return read
}

func parseExec(c *connection, _ [][]byte) command.Task {
	x := c.transaction
	if !x.open {
		return command.Rejected("ERR EXEC without MULTI")
	}
	c.transaction = transaction{}
	if x.broken {
		return command.Rejected("EXECABORT Transaction discarded because of previous errors.")
	}
	return command.Task{Serial: func() resp.Reply { return c.exec(&x) }}
}

// exec runs a transaction. If it names one key, it is one atomic change of that key.
func (c *connection) exec(x *transaction) resp.Reply {
	key, single, changes := x.key()
	if len(x.watched) == 1 && !x.usesKeys() {
		key, single = slices.Collect(maps.Keys(x.watched))[0], true
	}
	if len(x.watched) > 0 && len(x.tasks) > 0 {
		if _, found := x.watched[key]; !single || !found || len(x.watched) > 1 {
			return resp.Error("ERR WATCH works if the transaction names the watched key and no other; nothing was changed")
		}
	}
	if single {
		t := []command.Task{command.OnKey(command.Step{Key: key, ReadOnly: !changes, Run: x.run})}
		c.execute(t)
		return t[0].Reply
	}
	replies := make([]resp.Reply, len(x.tasks))
	for i := range x.tasks {
		c.execute(x.tasks[i : i+1])
		replies[i] = x.tasks[i].Reply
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
		if seen.exists != found.Exists || seen.exists && seen.change != found.Change {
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
