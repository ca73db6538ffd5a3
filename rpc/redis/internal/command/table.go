package command

import (
	"maps"
	"slices"
	"strings"

	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// Family is a group of related commands. Name is the group's name in Redis, such as "sorted-set".
type Family struct {
	Name     string
	Commands []Command
}

// Table holds all commands. The table determines parsing, permissions, the reply to COMMAND
// and the generated documentation. The methods are safe for concurrent use.
type Table struct {
	byName   map[string]*Command
	Families []Family // Families has the commands in the order of the documentation, and must not be changed.
}

// NewTable returns a table of this package's commands and further families. Several families may have the same name.
func NewTable(others ...Family) *Table {
	t := &Table{byName: map[string]*Command{}}
	t.Families = append([]Family{
		{"string", stringCommands()},
		{"generic", keyCommands()},
		{"generic", expiryCommands()},
		{"generic", keyspaceCommands()},

		{"connection", connectionCommands()},
		{"server", t.serverCommands()},
	}, others...)
	for _, f := range t.Families {
		for _, c := range f.Commands {
			t.byName[c.Name] = &c
		}
	}
	return t
}

// maxNameBytes exceeds the length of every command's name.
const maxNameBytes = 32

// Lookup returns the command with the given name, ignoring case, or nil.
func (t *Table) Lookup(name []byte) *Command {
	var buffer [maxNameBytes]byte
	lower := buffer[:copy(buffer[:], name)]
	for i, c := range lower {
		if 'A' <= c && c <= 'Z' {
			lower[i] += 'a' - 'A'
		}
	}
	return t.byName[string(lower)]
}

// All returns the commands, sorted by name.
func (t *Table) All() []*Command {
	return slices.SortedFunc(maps.Values(t.byName), func(a, b *Command) int { return strings.Compare(a.Name, b.Name) })
}

func (t *Table) serverCommands() []Command {
	return []Command{
		New("time", 1, 0, parseTime).Except("In a `MULTI` block, it is the time at which the command was queued."),
		New("command", -1, NotInScripts, t.parseCommand).
			Except("Only `COUNT`, `DOCS`, `GETKEYS`, `INFO` and `LIST` without a filter. The entries have no tips, " +
				"key specifications or subcommands, and `DOCS` is empty."),
	}
}

func (t *Table) parseCommand(env Env, args [][]byte) Task {
	sub := "INFO"
	found := []resp.Reply{}
	if len(args) > 1 {
		sub = strings.ToUpper(string(args[1]))
	}
	switch {
	case sub == "COUNT" && len(args) == 2:
		return Replied(resp.Integer(len(t.byName)))
	case sub == "HELP" && len(args) == 2:
		return Help("COMMAND", "COUNT", "DOCS", "GETKEYS <command> [<arg> ...]", "INFO [<command-name> ...]", "LIST")
	case sub == "DOCS": // An empty reply makes redis-cli use its built-in documentation.
		return Replied(resp.Map())
	case sub == "GETKEYS" && len(args) > 2:
		return t.keysOf(env, args[2:])
	case sub == "LIST" && len(args) == 2:
		for _, c := range t.All() {
			found = append(found, resp.String(c.Name))
		}
	case sub == "INFO" && len(args) <= 2:
		for _, c := range t.All() {
			found = append(found, c.describe())
		}
	case sub == "INFO" && len(args) <= maxDescribed:
		for _, name := range args[2:] {
			found = append(found, t.Lookup(name).describe())
		}
	default:
		return Refused(resp.Unsupported,
			"unknown subcommand or wrong number of arguments for '"+resp.Printable(args[1])+"'. Try COMMAND HELP.")
	}
	return Replied(resp.Array(found...))
}

// maxDescribed limits the number of arguments of COMMAND INFO, because each argument adds much to the reply.
const maxDescribed = 1024

// Help returns a command that replies to the subcommand HELP with a list of the other subcommands.
func Help(command string, subcommands ...string) Task {
	lines := []resp.Reply{resp.Status(command + " <subcommand> [<arg> ...]. Subcommands are:")}
	for _, s := range subcommands {
		lines = append(lines, resp.Status(s))
	}
	return Replied(resp.Array(append(lines, resp.Status("HELP"))...))
}

func (t *Table) keysOf(env Env, args [][]byte) Task {
	var keys []resp.Reply
	switch c := t.Lookup(args[0]); {
	case c == nil:
		return BadArguments("ERR Invalid command specified")
	case c.Keys == Keys{}:
		return BadArguments("ERR The command has no key arguments")
	case !c.Accepts(len(args)):
		return BadArguments("ERR Invalid number of arguments specified for command")
	case !c.Keys.each(args, func(i int) { keys = append(keys, resp.Bulk(env.Own(args[i]))) }):
		return BadArguments("ERR Invalid arguments specified for command")
	}
	return Replied(resp.Array(keys...))
}

// describe returns the entry of a command, which may be nil, in the reply to COMMAND.
func (c *Command) describe() resp.Reply {
	if c == nil {
		return resp.Null()
	}
	var flags []resp.Reply
	flag := func(name string, has bool) {
		if has {
			flags = append(flags, resp.Status(name))
		}
	}
	flag("write", c.Is(Write))
	flag("readonly", c.Is(ReadOnly))
	flag("noscript", c.Is(NoScript|NotInScripts))
	flag("no_auth", c.Is(BeforeAuth))
	flag("movablekeys", c.Keys.Count > 0)
	step := min(c.Keys.First, 1) * c.Keys.step()
	return resp.Array(resp.String(c.Name), resp.Integer(c.Arity), resp.Set(flags...),
		resp.Integer(c.Keys.First), resp.Integer(c.Keys.Last), resp.Integer(step),
		resp.Set(), resp.Set(), resp.Set(), resp.Set())
}
