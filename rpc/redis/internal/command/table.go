package command

import (
	"maps"
	"slices"
	"strings"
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
	families []Family
}

// NewTable returns a table of this package's commands and further families. Families of the same name are merged.
func NewTable(others ...Family) *Table {
	t := &Table{byName: map[string]*Command{}}
	for _, f := range append([]Family{
		{"string", stringCommands()},
		{"generic", keyCommands()},
		{"generic", expiryCommands()},
		{"generic", keyspaceCommands()},

		{"connection", connectionCommands()},
		{"server", t.serverCommands()},
	}, others...) {
		if i := slices.IndexFunc(t.families, func(known Family) bool { return known.Name == f.Name }); i >= 0 {
			t.families[i].Commands = append(t.families[i].Commands, f.Commands...)
		} else {
			t.families = append(t.families, f)
		}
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

// Families returns the commands by family. The caller must not change the result.
func (t *Table) Families() []Family { return t.families }

// All returns the commands, sorted by name.
func (t *Table) All() []*Command {
	return slices.SortedFunc(maps.Values(t.byName), func(a, b *Command) int { return strings.Compare(a.Name, b.Name) })
}
