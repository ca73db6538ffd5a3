package command

import (
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// Spec describes a command as COMMAND reports it.
type Spec struct {
	Name     string   // in lower case
	MinArgs  int      // including the name
	Exact    bool     // MinArgs is also the maximum
	Keys     [3]int64 // positions of the first and last key, and the step between them
	ReadOnly bool
}

// Accepts reports whether n arguments, including the name, are a valid number.
func (s *Spec) Accepts(n int) bool { return n == s.MinArgs || n > s.MinArgs && !s.Exact }

// Describe returns the entry of the command in the reply to COMMAND.
func (s *Spec) Describe() resp.Reply {
	arity, flag := int64(s.MinArgs), "write"
	if !s.Exact {
		arity = -arity
	}
	if s.ReadOnly || s.Keys == ([3]int64{}) {
		flag = "readonly"
	}
	return resp.Array(resp.String(s.Name), resp.Integer(arity), resp.Array(resp.Status(flag)),
		resp.Integer(s.Keys[0]), resp.Integer(s.Keys[1]), resp.Integer(s.Keys[2]))
}

// Command is a command that works on keys.
type Command struct {
	Spec
	// Parse turns arguments into a task. The caller has checked their number with Accepts.
	Parse func(env Env, args [][]byte) Task
}

// Env is what commands need from their caller.
type Env interface {
	// Own returns an argument that stays valid after Parse has returned.
	Own(argument []byte) []byte
	// ListKeys returns a page of keys and the cursor of the next page, or an error reply.
	// Cursor 0 is both the start and the end.
	ListKeys(prefix string, cursor uint64, limit int) (keys []string, next uint64, failed *resp.Reply)
}

// All returns all commands.
func All() []Command {
	one := [3]int64{1, 1, 1}
	two := [3]int64{1, 2, 1}
	every := [3]int64{1, -1, 1}
	known := scripts()
	return []Command{
		{Spec{Name: "get", MinArgs: 2, Exact: true, Keys: one, ReadOnly: true}, reading(get)},
		{Spec{Name: "set", MinArgs: 3, Keys: one}, parseSet},
		{Spec{Name: "setnx", MinArgs: 3, Exact: true, Keys: one}, parseSetNX},
		{Spec{Name: "setex", MinArgs: 4, Exact: true, Keys: one}, parseSetEX},
		{Spec{Name: "psetex", MinArgs: 4, Exact: true, Keys: one}, parseSetEX},
		{Spec{Name: "getset", MinArgs: 3, Exact: true, Keys: one}, parseGetSet},
		{Spec{Name: "getdel", MinArgs: 2, Exact: true, Keys: one}, freeing(getDel)},
		{Spec{Name: "getex", MinArgs: 2, Keys: one}, parseGetEX},
		{Spec{Name: "mget", MinArgs: 2, Keys: every, ReadOnly: true}, parseMGet},
		{Spec{Name: "mset", MinArgs: 3, Keys: [3]int64{1, -1, 2}}, parseMSet},
		{Spec{Name: "msetnx", MinArgs: 3, Keys: [3]int64{1, -1, 2}}, parseMSetNX},
		{Spec{Name: "strlen", MinArgs: 2, Exact: true, Keys: one, ReadOnly: true}, reading(strLen)},
		{Spec{Name: "append", MinArgs: 3, Exact: true, Keys: one}, parseAppend},
		{Spec{Name: "incr", MinArgs: 2, Exact: true, Keys: one}, parseIncrement},
		{Spec{Name: "decr", MinArgs: 2, Exact: true, Keys: one}, parseIncrement},
		{Spec{Name: "incrby", MinArgs: 3, Exact: true, Keys: one}, parseIncrement},
		{Spec{Name: "decrby", MinArgs: 3, Exact: true, Keys: one}, parseIncrement},

		{Spec{Name: "del", MinArgs: 2, Keys: every}, parseDelete},
		{Spec{Name: "unlink", MinArgs: 2, Keys: every}, parseDelete},
		{Spec{Name: "delifeq", MinArgs: 3, Exact: true, Keys: one}, parseDeleteIfEqual},
		{Spec{Name: "exists", MinArgs: 2, Keys: every, ReadOnly: true}, parseExists},
		{Spec{Name: "touch", MinArgs: 2, Keys: every, ReadOnly: true}, parseExists},
		{Spec{Name: "type", MinArgs: 2, Exact: true, Keys: one, ReadOnly: true}, reading(typeOf)},
		{Spec{Name: "rename", MinArgs: 3, Exact: true, Keys: two}, parseRename},
		{Spec{Name: "renamenx", MinArgs: 3, Exact: true, Keys: two}, parseRename},
		{Spec{Name: "copy", MinArgs: 3, Keys: two}, parseCopy},
		{Spec{Name: "scan", MinArgs: 2, ReadOnly: true}, parseScan},
		{Spec{Name: "dbsize", MinArgs: 1, Exact: true, ReadOnly: true}, parseDBSize},

		{Spec{Name: "expire", MinArgs: 3, Keys: one}, parseExpire},
		{Spec{Name: "pexpire", MinArgs: 3, Keys: one}, parseExpire},
		{Spec{Name: "expireat", MinArgs: 3, Keys: one}, parseExpire},
		{Spec{Name: "pexpireat", MinArgs: 3, Keys: one}, parseExpire},
		{Spec{Name: "persist", MinArgs: 2, Exact: true, Keys: one}, freeing(persist)},
		{Spec{Name: "ttl", MinArgs: 2, Exact: true, Keys: one, ReadOnly: true}, reading(ttl)},
		{Spec{Name: "pttl", MinArgs: 2, Exact: true, Keys: one, ReadOnly: true}, reading(pttl)},
		{Spec{Name: "expiretime", MinArgs: 2, Exact: true, Keys: one, ReadOnly: true}, reading(expireTime)},

		{Spec{Name: "eval", MinArgs: 3}, known.parseEval},
		{Spec{Name: "evalsha", MinArgs: 3}, known.parseEval},
		{Spec{Name: "script", MinArgs: 2}, known.parseScript},
	}
}

// reading is the parser of a command that only reads its one argument, the key.
func reading(run Func) func(Env, [][]byte) Task {
	return func(_ Env, args [][]byte) Task {
		return OnKey(Step{Key: string(args[1]), Run: run, ReadOnly: true})
	}
}

// freeing is the parser of a command whose one argument is a key, and that stores nothing new.
func freeing(run Func) func(Env, [][]byte) Task {
	return func(_ Env, args [][]byte) Task {
		return OnKey(Step{Key: string(args[1]), Run: run, Frees: true})
	}
}

// Keep is the result of a function that leaves the key as it is.
func Keep(reply resp.Reply) (coord.Mutation, resp.Reply) { return coord.Mutation{}, reply }

// store is the result of a function that sets the value. It expires in nanoseconds since
// 1970, or never if that is 0.
func store(value []byte, expires int64, reply resp.Reply) (coord.Mutation, resp.Reply) {
	return coord.Mutation{Kind: coord.MutationSet, Value: value, Expires: expires}, reply
}

// drop is the result of a function that deletes the key.
func drop(reply resp.Reply) (coord.Mutation, resp.Reply) {
	return coord.Mutation{Kind: coord.MutationDelete}, reply
}
