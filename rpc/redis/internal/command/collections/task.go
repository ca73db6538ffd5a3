package collections

import (
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// maxWorkBytes limits the size of a command's reply, and of the collections that a command combines. Both can be
// much larger than the stored data, because a client may name a member or a key many times.
const (
	maxWorkBytes = 64 << 20
	memberBytes  = 64 // memberBytes is about what a member occupies, without name and value.
)

// operation is what a command does to the collection at the command's key. An operation must be pure.
type operation func(v *value) resp.Reply

// read returns the task of an operation that changes nothing.
func (c *call) read(op operation) command.Task {
	return command.OnKey(c.args[1], &command.Read{Run: c.onValue(op), Type: c.valueType})
}

// shrink returns the task of an operation that only removes members.
func (c *call) shrink(op operation) command.Task {
	return command.OnKey(c.args[1], &command.Update{Run: c.onValue(op), Type: c.valueType, SkipQuota: true})
}

// write returns the task of an operation that may store the command's arguments.
func (c *call) write(op operation) command.Task {
	return command.OnKey(c.args[1], &command.Update{Run: c.onValue(op), Type: c.valueType, Value: c.sent})
}

// onValue returns the function that decodes a key's collection, applies op, and encodes the result.
func (c *call) onValue(op operation) command.Func {
	t, maxMembers := c.valueType, c.env.MaxMembers()
	return func(found *coord.State, _ time.Time) (coord.Mutation, resp.Reply) {
		v, failure := open(t, found)
		if failure != "" {
			return command.Keep(resp.Error(failure))
		}
		reply := op(v)
		switch {
		case reply.IsError():
			return command.Keep(reply)
		case reply.Size() > maxWorkBytes:
			return command.Keep(resp.Error(fmt.Sprintf("ERR the reply would have %d bytes, want at most %d", reply.Size(), maxWorkBytes)))
		}
		change, failure := v.mutation(maxMembers)
		if failure != "" {
			return command.Keep(resp.Error(failure))
		}
		return change, reply
	}
}

// values holds the collections of a multi-key command during one run. The first failure
// replaces the reply, and cancels all changes.
type values struct {
	keys      *coord.Draft
	valueType coord.ValueType
	byKey     map[string]*value
	work      int // work counts the bytes opened so far, up to maxWorkBytes.
	failure   string
}

// multiKey returns the task of a pure function that works on several keys atomically.
func (c *call) multiKey(reads, writes []string, run func(*values) resp.Reply) command.Task {
	t, maxMembers := c.valueType, c.env.MaxMembers()
	m := command.MultiKey{Reads: reads, Writes: writes, Bytes: len(c.sent), Run: func(keys *coord.Draft) resp.Reply {
		vs := values{keys: keys, valueType: t, byKey: map[string]*value{}}
		reply := run(&vs)
		if vs.failure == "" && !reply.IsError() {
			vs.store(maxMembers)
		}
		if vs.failure != "" {
			return resp.Error(vs.failure)
		}
		return reply
	}}
	return m.Task()
}

// open returns a key's collection, and the same pointer on later calls. After a failure, every collection is empty.
func (vs *values) open(key string) *value { return vs.openAs(vs.valueType, key) }

func (vs *values) openAs(t coord.ValueType, key string) *value {
	found, v := vs.keys.Get(key), vs.byKey[key]
	switch {
	case vs.failure != "":
	case found.Exists && found.Type != t:
		vs.failure = command.WrongTypeError
	case v == nil:
		v, vs.failure = open(t, &found)
		vs.byKey[key] = v
	}
	if vs.failure == "" {
		if vs.work += len(found.Value) + v.found*memberBytes; vs.work <= maxWorkBytes {
			return v
		}
		vs.failure = fmt.Sprintf("ERR the keys of the command hold more than %d bytes, counting %d for each member", maxWorkBytes, memberBytes)
	}
	return &value{valueType: t}
}

// overwrite replaces a value of any type with members, removes the expiry, and returns the reply of a STORE command.
func (vs *values) overwrite(key string, members []member) resp.Reply {
	vs.byKey[key] = &value{valueType: vs.valueType, members: members, changed: len(members) > 0 || vs.keys.Get(key).Exists}
	return count(len(members))
}

// store applies all changes, or none.
func (vs *values) store(maxMembers int) {
	changes := make(map[string]coord.Mutation, len(vs.byKey))
	for key, v := range vs.byKey {
		if changes[key], vs.failure = v.mutation(maxMembers); vs.failure != "" {
			return
		}
	}
	for key, change := range changes {
		vs.keys.Apply(key, change)
	}
}
