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
	watch := own("watch", -2, command.Immediate, parseWatch)
	watch.Keys = command.Keys{First: 1, Last: -1}
	return command.NewTable(append(collections.Families(),
		runner.Family(),
		command.Family{Name: "transactions", Commands: []command.Command{
			own("multi", 1, command.Immediate, parseMulti),
			own("exec", 1, command.Immediate, parseExec).
				Except("A block may name 2,500 keys, and send and store 8 MiB. Beyond that it changes nothing."),
			own("discard", 1, command.Immediate, parseDiscard),
			watch.Except("A command that leaves a key as it is may not count as a change. " +
				"After `WATCH` has failed, `EXEC` fails, too."),
			own("unwatch", 1, 0, parseUnwatch),
		}},
		command.Family{Name: "connection", Commands: []command.Command{
			own("quit", -1, command.BeforeAuth|command.Immediate, parseQuit),
			own("reset", 1, signIn|command.Immediate, parseReset),
			own("hello", -1, signIn, parseHello).Except(tenants),
			own("auth", -2, signIn, parseAuth).Except(tenants),
			own("client", -2, 0, parseClient).
				Except("Only `GETNAME`, `ID`, `INFO`, `LIST`, `NO-EVICT`, `NO-TOUCH`, `SETINFO` and `SETNAME`. " +
					"`LIST` shows only this connection."),
		}},
		command.Family{Name: "server", Commands: []command.Command{
			own("info", -1, command.NotInScripts, parseInfo).
				Except("It has few fields, and reports version " + redisVersion +
					". `# Keyspace` counts up to 10,000 keys of the tenant within half a second. If there are more, " +
					"it estimates from these, and may miss a small database or a large partition. " +
					"Above 1,000 keys, or after many deletes, the count may be 10 s old, except with `INFO keyspace`."),
			own("config", -2, 0, parseConfig).
				Except("Only `GET`, for the few settings that clients and tools ask for."),
			own("role", 1, 0, parseRole).Except("Every coordinator is a `master` without replicas."),
		}},
	)...)
}

// own returns a command whose parser gets the client's connection. Scripts may not call such a command.
func own(name string, arity int, flags command.Flags, parse func(*connection, [][]byte) command.Task) command.Command {
	if flags&command.NotInScripts == 0 {
		flags |= command.NoScript
	}
	return command.New(name, arity, flags, func(env command.Env, args [][]byte) command.Task {
		if c, ok := env.(*connection); ok {
			return parse(c, args)
		}
		return command.AbortsMulti("ERR This Redis command is not allowed from script")
	})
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
func (s *Server) Scripts() map[string]uint64 { return s.scripts.Outcomes() }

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
