package redis

import (
	"math/rand/v2"
	"time"

	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/command/collections"
)

// newTable returns all commands: those of package command, and those that need a connection.
func newTable() *command.Table {
	const signIn = command.BeforeAuth | command.Session
	return command.NewTable(append(collections.Families(),
		command.Family{Name: "transactions", Commands: []command.Command{
			own(parseMulti, command.Command{Name: "multi", Arity: 1, Flags: command.Immediate}),
			own(parseExec, command.Command{Name: "exec", Arity: 1, Flags: command.Immediate}),
			own(parseDiscard, command.Command{Name: "discard", Arity: 1, Flags: command.Immediate}),
			own(parseWatch, command.Command{Name: "watch", Arity: -2, Keys: command.Keys{First: 1, Last: -1}, Flags: command.Immediate}),
			own(parseUnwatch, command.Command{Name: "unwatch", Arity: 1}),
		}},
		command.Family{Name: "connection", Commands: []command.Command{
			own(parseQuit, command.Command{Name: "quit", Arity: -1, Flags: command.BeforeAuth | command.Immediate}),
			own(parseReset, command.Command{Name: "reset", Arity: 1, Flags: signIn | command.Immediate}),
			own(parseHello, command.Command{Name: "hello", Arity: -1, Flags: signIn}),
			own(parseAuth, command.Command{Name: "auth", Arity: -2, Flags: signIn}),
			own(parseClient, command.Command{Name: "client", Arity: -2}),
		}},
		command.Family{Name: "server", Commands: []command.Command{
			own(parseInfo, command.Command{Name: "info", Arity: -1}),
		}},
	)...)
}

// own completes a command whose parser needs the connection. Scripts have none, so they may not call it.
func own(parse func(*connection, [][]byte) command.Task, cmd command.Command) command.Command {
	cmd.Flags |= command.NoScript
	cmd.Parser = func(env command.Env, args [][]byte) command.Task {
		if c, ok := env.(*connection); ok {
			return parse(c, args)
		}
		return command.Refused("ERR This Redis command is not allowed from script")
	}
	return cmd
}

// Own implements command.Env.
func (c *connection) Own(argument []byte) []byte { return c.in.Own(argument) }

// Database implements command.Env.
func (c *connection) Database() int { return c.db }

// Select implements command.Env.
func (c *connection) Select(db int) { c.db, c.noDatabase = db, false }

// MaxMembers implements command.Env.
func (c *connection) MaxMembers() int { return c.server.opts.MaxMembers }

// Now implements command.Env.
func (c *connection) Now() time.Time { return time.Now() }

// Seed implements command.Env.
func (c *connection) Seed() uint64 { return rand.Uint64() }
