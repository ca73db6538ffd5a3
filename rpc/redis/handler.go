package redis

import (
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
)

// handler is a command, and the states of a connection in which it may run.
type handler struct {
	command.Spec
	open    bool // permitted before AUTH
	session bool // changes the connection, so it runs when it is read, after all earlier commands
	control bool // runs at once within MULTI, instead of being queued
	parse   func(c *connection, args [][]byte) command.Task
}

// maxNameBytes is more than the name of any command has.
const maxNameBytes = 64

// handlers returns all commands by name: those of the connection, and those of package command.
func handlers() map[string]*handler {
	all := map[string]*handler{}
	for _, h := range []*handler{
		{Spec: command.Spec{Name: "multi", MinArgs: 1, Exact: true}, control: true, parse: parseMulti},
		{Spec: command.Spec{Name: "exec", MinArgs: 1, Exact: true}, control: true, parse: parseExec},
		{Spec: command.Spec{Name: "discard", MinArgs: 1, Exact: true}, control: true, parse: parseDiscard},
		{Spec: command.Spec{Name: "watch", MinArgs: 2, Keys: [3]int64{1, -1, 1}}, control: true, parse: parseWatch},
		{Spec: command.Spec{Name: "unwatch", MinArgs: 1, Exact: true}, parse: parseUnwatch},

		{Spec: command.Spec{Name: "ping", MinArgs: 1}, parse: parsePing},
		{Spec: command.Spec{Name: "echo", MinArgs: 2, Exact: true}, parse: parseEcho},
		{Spec: command.Spec{Name: "quit", MinArgs: 1}, open: true, control: true, parse: parseQuit},
		{Spec: command.Spec{Name: "reset", MinArgs: 1, Exact: true}, open: true, session: true, control: true, parse: parseReset},
		{Spec: command.Spec{Name: "hello", MinArgs: 1}, open: true, session: true, parse: parseHello},
		{Spec: command.Spec{Name: "auth", MinArgs: 2}, open: true, session: true, parse: parseAuth},
		{Spec: command.Spec{Name: "select", MinArgs: 2, Exact: true}, parse: parseSelect},
		{Spec: command.Spec{Name: "client", MinArgs: 2}, parse: parseClient},
		{Spec: command.Spec{Name: "command", MinArgs: 1}, parse: parseCommand},
		{Spec: command.Spec{Name: "info", MinArgs: 1}, parse: parseInfo},
	} {
		all[h.Name] = h
	}
	for _, cmd := range command.All() {
		all[cmd.Name] = &handler{Spec: cmd.Spec, parse: func(c *connection, args [][]byte) command.Task { return cmd.Parse(c, args) }}
	}
	return all
}
