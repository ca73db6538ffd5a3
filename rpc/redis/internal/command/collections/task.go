package collections

import (
	"fmt"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/collection"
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

// read returns a runnable command that applies op to the key's collection, and changes nothing.
func (c *call) read(op operation) command.Task {
	key, run := c.onValue(op)
	return command.OnKey(key, &command.Read{Run: command.SingleKeyFunc(key, run), InDraft: run, Type: c.valueType})
}

// shrink returns a runnable command that applies op to the key's collection. The function op may only remove members.
func (c *call) shrink(op operation) command.Task {
	key, run := c.onValue(op)
	return command.OnKey(key, &command.Update{
		Run: command.SingleKeyFunc(key, run), InDraft: run, Type: c.valueType, SkipQuota: true,
	})
}

// write returns a runnable command that applies op to the key's collection. The function op may add or change members.
func (c *call) write(op operation) command.Task {
	key, run := c.onValue(op)
	return command.OnKey(key, &command.Update{
		Run: command.SingleKeyFunc(key, run), InDraft: run, Type: c.valueType, Value: c.sent,
	})
}

// onValue returns the command's key, and the function that applies op to the key's collection.
func (c *call) onValue(op operation) (string, func(*command.Draft) resp.Reply) {
	key := string(c.args[1])
	return key, c.onValues(func(vs *values) resp.Reply { return op(vs.open(key)) })
}

// multiKey returns a runnable command that applies the pure function run to several keys atomically.
func (c *call) multiKey(reads, writes []string, run func(*values) resp.Reply) command.Task {
	m := command.MultiKey{Reads: reads, Writes: writes, Bytes: len(c.sent), Run: c.onValues(run)}
	return m.Task()
}

// values holds the decoded collections that one execution of a command works on.
type values struct {
	keys      *command.Draft
	valueType coord.ValueType
	byKey     map[string]*value
	work      int // work is the total size of the collections accessed so far, limited by maxWorkBytes.
	// failure is the command's first error, such as WRONGTYPE, and is sent instead of the normal reply.
	failure resp.Reply
}

// onValues wraps run in a function that also enforces the limits on reply size and members,
// and stores changed collections.
func (c *call) onValues(run func(*values) resp.Reply) func(*command.Draft) resp.Reply {
	t := c.valueType
	maxMembers := c.env.MaxMembers()
	sent := len(c.sent)
	return func(keys *command.Draft) resp.Reply {
		vs := values{keys: keys, valueType: t, byKey: map[string]*value{}}
		reply := run(&vs)
		switch {
		case vs.failure.IsError():
			return vs.failure
		case reply.Size() > maxWorkBytes:
			return resp.Refusal(resp.SizeLimit,
				fmt.Sprintf("the reply would have %d bytes, want at most %d", reply.Size(), maxWorkBytes))
		}
		for key, v := range vs.byKey {
			// A collection that has more than redis.max_members members, because the setting was lowered,
			// may change but not grow.
			if n := len(v.members); n > max(maxMembers, v.found) {
				return resp.Refusal(resp.MemberLimit,
					fmt.Sprintf("the %s would have %d members, want at most %d (redis.max_members)",
						v.valueType, n, maxMembers))
			}
			v.store(key, sent)
		}
		return reply
	}
}

// open returns a key's decoded collection, the same pointer each time. Once vs.failure is set, the result is empty.
func (vs *values) open(key string) *value { return vs.openAs(vs.valueType, key) }

func (vs *values) openAs(t coord.ValueType, key string) *value {
	found := vs.keys.Get(key)
	v := vs.byKey[key]
	switch {
	case vs.failure.IsError():
	case found.Exists && found.Type != t:
		vs.failure = resp.Error(command.WrongTypeError)
	case v == nil:
		v, vs.failure = open(vs.keys, t, key, &found)
		vs.byKey[key] = v
	}
	if !vs.failure.IsError() {
		vs.work += v.bytes + v.found*memberBytes
		if vs.work <= maxWorkBytes {
			return v
		}
		vs.failure = resp.Refusal(resp.WorkLimit,
			fmt.Sprintf("the keys of the command hold more than %d bytes, counting %d for each member",
				maxWorkBytes, memberBytes))
	}
	return &value{keys: vs.keys, valueType: t}
}

// overwrite replaces a value of any type with members, removes the expiry, and returns the reply of a STORE command.
func (vs *values) overwrite(key string, members []member) resp.Reply {
	v := &value{keys: vs.keys, valueType: vs.valueType, members: members, changed: len(members) > 0 ||
		vs.keys.Get(key).Exists}
	v.bytes = collection.Size(v.valueType, members)
	vs.byKey[key] = v
	for i := range members {
		members[i].Score += 0 // Adding 0 turns a score of -0 into 0.
	}
	vs.keys.Allocate(v.bytes)
	v.visit(hashing * len(members))
	return count(len(members))
}
