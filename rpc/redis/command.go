package redis

import (
	"github.com/pairdb/coordinator/coord"
)

// command is one command that clients can send.
type command struct {
	name  string
	least int      // number of arguments, with the name
	exact bool     // there may be no more
	keys  [3]int64 // positions of the first and last key, and the step between them
	reads bool     // it changes no key
	open  bool     // permitted before AUTH
	// session commands change the connection. They run when they are read, and all before
	// them have run.
	session bool
	// control commands run within MULTI.
	control bool
	parse   func(c *connection, args [][]byte) task
}

// commands returns all commands by name.
func commands() map[string]*command {
	all := map[string]*command{}
	one := [3]int64{1, 1, 1}
	every := [3]int64{1, -1, 1}
	for _, group := range [][]command{
		{
			{name: "get", least: 2, exact: true, keys: one, reads: true, parse: reading(get)},
			{name: "set", least: 3, keys: one, parse: parseSet},
			{name: "setnx", least: 3, exact: true, keys: one, parse: parseSetNX},
			{name: "setex", least: 4, exact: true, keys: one, parse: parseSetEX},
			{name: "psetex", least: 4, exact: true, keys: one, parse: parseSetEX},
			{name: "getset", least: 3, exact: true, keys: one, parse: parseGetSet},
			{name: "getdel", least: 2, exact: true, keys: one, parse: freeing(getDel)},
			{name: "getex", least: 2, keys: one, parse: parseGetEX},
			{name: "mget", least: 2, keys: every, reads: true, parse: parseMGet},
			{name: "mset", least: 3, keys: [3]int64{1, -1, 2}, parse: parseMSet},
			{name: "strlen", least: 2, exact: true, keys: one, reads: true, parse: reading(strLen)},
			{name: "append", least: 3, exact: true, keys: one, parse: parseAppend},
			{name: "incr", least: 2, exact: true, keys: one, parse: parseIncrement},
			{name: "decr", least: 2, exact: true, keys: one, parse: parseIncrement},
			{name: "incrby", least: 3, exact: true, keys: one, parse: parseIncrement},
			{name: "decrby", least: 3, exact: true, keys: one, parse: parseIncrement},
		}, {
			{name: "del", least: 2, keys: every, parse: parseDelete},
			{name: "unlink", least: 2, keys: every, parse: parseDelete},
			{name: "delifeq", least: 3, exact: true, keys: one, parse: parseDeleteIfEqual},
			{name: "exists", least: 2, keys: every, reads: true, parse: parseExists},
			{name: "touch", least: 2, keys: every, reads: true, parse: parseExists},
			{name: "type", least: 2, exact: true, keys: one, reads: true, parse: reading(typeOf)},
			{name: "scan", least: 2, reads: true, parse: parseScan},
			{name: "dbsize", least: 1, exact: true, reads: true, parse: parseDBSize},
		}, {
			{name: "expire", least: 3, keys: one, parse: parseExpire},
			{name: "pexpire", least: 3, keys: one, parse: parseExpire},
			{name: "expireat", least: 3, keys: one, parse: parseExpire},
			{name: "pexpireat", least: 3, keys: one, parse: parseExpire},
			{name: "persist", least: 2, exact: true, keys: one, parse: freeing(persist)},
			{name: "ttl", least: 2, exact: true, keys: one, reads: true, parse: reading(ttl)},
			{name: "pttl", least: 2, exact: true, keys: one, reads: true, parse: reading(pttl)},
			{name: "expiretime", least: 2, exact: true, keys: one, reads: true, parse: reading(expireTime)},
		}, {
			{name: "eval", least: 3, parse: parseEval},
			{name: "evalsha", least: 3, parse: parseEval},
			{name: "script", least: 2, parse: parseScript},
		}, {
			{name: "multi", least: 1, exact: true, control: true, parse: parseMulti},
			{name: "exec", least: 1, exact: true, control: true, parse: parseExec},
			{name: "discard", least: 1, exact: true, control: true, parse: parseDiscard},
			{name: "watch", least: 2, keys: every, control: true, parse: parseWatch},
			{name: "unwatch", least: 1, exact: true, parse: parseUnwatch},
		}, {
			{name: "ping", least: 1, parse: parsePing},
			{name: "echo", least: 2, exact: true, parse: parseEcho},
			{name: "quit", least: 1, open: true, control: true, parse: parseQuit},
			{name: "reset", least: 1, exact: true, open: true, session: true, control: true, parse: parseReset},
			{name: "hello", least: 1, open: true, session: true, parse: parseHello},
			{name: "auth", least: 2, open: true, session: true, parse: parseAuth},
			{name: "select", least: 2, exact: true, parse: parseSelect},
			{name: "client", least: 2, parse: parseClient},
			{name: "command", least: 1, parse: parseCommand},
			{name: "info", least: 1, parse: parseInfo},
		},
	} {
		for i := range group {
			all[group[i].name] = &group[i]
		}
	}
	return all
}

// reading is the parser of a command that only reads its one argument, the key.
func reading(run function) func(*connection, [][]byte) task {
	return func(_ *connection, args [][]byte) task {
		return onKey(step{key: string(args[1]), run: run, readOnly: true})
	}
}

// freeing is the parser of a command whose one argument is a key, and that stores nothing new.
func freeing(run function) func(*connection, [][]byte) task {
	return func(_ *connection, args [][]byte) task {
		return onKey(step{key: string(args[1]), run: run, frees: true})
	}
}

// keep is the result of a function that leaves the key as it is.
func keep(answer reply) (coord.Mutation, reply) { return coord.Mutation{}, answer }

// store is the result of a function that sets the value. It expires in nanoseconds since
// 1970, or never if that is 0.
func store(value []byte, expires int64, answer reply) (coord.Mutation, reply) {
	return coord.Mutation{Kind: coord.MutationSet, Value: value, Expires: expires}, answer
}

// drop is the result of a function that deletes the key.
func drop(answer reply) (coord.Mutation, reply) {
	return coord.Mutation{Kind: coord.MutationDelete}, answer
}
