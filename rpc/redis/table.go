package redis

import (
	"math/rand/v2"
	"time"

	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/command/collections"
	"github.com/pairdb/coordinator/rpc/redis/internal/command/scripts"
)

// newTable returns the table of all commands, including the commands that need a connection.
func newTable(runner *scripts.Runner) *command.Table {
	const signIn = command.BeforeAuth | command.Session
	const tenants = "The user name is the tenant, and the password its token. It is rejected in a `MULTI` block."
	return command.NewTable(append(collections.Families(),
		runner.Family(),
		command.Family{Name: "transactions", Commands: []command.Command{
			own(parseMulti, command.Command{Name: "multi", Arity: 1, Flags: command.Immediate}),
			own(parseExec, command.Command{Name: "exec", Arity: 1, Flags: command.Immediate,
				Differs: "A block may name 1,000 keys, and send and store 8 MiB. Beyond that it changes nothing."}),
			own(parseDiscard, command.Command{Name: "discard", Arity: 1, Flags: command.Immediate}),
			own(parseWatch, command.Command{Name: "watch", Arity: -2,
				Keys: command.Keys{First: 1, Last: -1}, Flags: command.Immediate,
				Differs: "A command that leaves a key as it is may not count as a change. After `WATCH` has failed, `EXEC` fails, too."}),
			own(parseUnwatch, command.Command{Name: "unwatch", Arity: 1}),
		}},
		command.Family{Name: "connection", Commands: []command.Command{
			own(parseQuit, command.Command{Name: "quit", Arity: -1, Flags: command.BeforeAuth | command.Immediate}),
			own(parseReset, command.Command{Name: "reset", Arity: 1, Flags: signIn | command.Immediate}),
			own(parseHello, command.Command{Name: "hello", Arity: -1, Flags: signIn, Differs: tenants}),
			own(parseAuth, command.Command{Name: "auth", Arity: -2, Flags: signIn, Differs: tenants}),
			own(parseClient, command.Command{Name: "client", Arity: -2,
				Differs: "Only `GETNAME`, `ID`, `INFO`, `LIST`, `NO-EVICT`, `NO-TOUCH`, `SETINFO` and `SETNAME`. `LIST` shows only this connection."}),
		}},
		command.Family{Name: "server", Commands: []command.Command{
			own(parseInfo, command.Command{Name: "info", Arity: -1, Flags: command.NotInScripts,
				Differs: "It has few fields, and reports version " + redisVersion +
					". `# Keyspace` counts up to 10,000 keys of the tenant within half a second. If there are more, it estimates from these, and may miss a small database. " +
					"Above 1,000 keys, or after many deletes, the count may be 10 s old, except with `INFO keyspace`."}),
			own(parseConfig, command.Command{
				Name: "config", Arity: -2, Differs: "Only `GET`, for the few settings that clients and tools ask for.",
			}),
		}},
	)...)
}

// own returns cmd with a parser that gets the client's connection. Scripts may not call such a command.
func own(parse func(*connection, [][]byte) command.Task, cmd command.Command) command.Command {
	if !cmd.Is(command.NotInScripts) {
		cmd.Flags |= command.NoScript
	}
	cmd.Parser = func(env command.Env, args [][]byte) command.Task {
		if c, ok := env.(*connection); ok {
			return parse(c, args)
		}
		return command.AbortsMulti("ERR This Redis command is not allowed from script")
	}
	return cmd
}

// Own implements command.Env.
func (c *connection) Own(argument []byte) []byte { return c.in.Own(argument) }

// Database implements command.Env.
func (c *connection) Database() int { return c.db }

// Select implements command.Env.
func (c *connection) Select(db int) { c.selection = selection{db: db} }

// MaxMembers implements command.Env.
func (c *connection) MaxMembers() int { return c.server.opts.MaxMembers }

// Now implements command.Env.
func (c *connection) Now() time.Time { return c.session.gate.Now() }

// Seed implements command.Env.
func (c *connection) Seed() uint64 { return rand.Uint64() }

// Scripts returns how many calls of scripts have ended, by outcome.
func (s *Server) Scripts() map[string]uint64 {
	return map[string]uint64{
		"ok": s.scripts.Count(scripts.Succeeded), "error": s.scripts.Count(scripts.Failed),
		"bound_exceeded": s.scripts.Count(scripts.Exceeded), "noscript": s.scripts.Count(scripts.Unknown),
	}
}

var _ scripts.Client = (*connection)(nil)

// Session implements scripts.Client.
func (c *connection) Session() scripts.Session { return c.session }

// Tenant implements scripts.Client.
func (c *connection) Tenant() string { return c.session.tenant }

// Commands implements scripts.Client.
func (c *connection) Commands() *command.Table { return c.server.commands }

// Block implements scripts.Client.
func (c *connection) Block() *scripts.Request {
	x := &c.transaction
	switch {
	case x.open && x.broken: // A failed MULTI block queues nothing, so its scripts must not pile up in x.request.
		return c.server.scripts.NewRequest(c)
	case x.open && x.request == nil:
		x.request = c.server.scripts.NewRequest(c)
	}
	return x.request
}
