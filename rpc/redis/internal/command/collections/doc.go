// Package collections implements the Redis commands of hashes, sets, sorted sets and lists.
//
// A collection is one value (see package collection). A command decodes the value, works on the members in
// memory, and stores all members again. So the cost of a command grows with the size of the collection.
// A command that replies with an error changes nothing.
package collections

import "github.com/pairdb/coordinator/rpc/redis/internal/command"

// Families returns the commands, for command.NewTable.
func Families() []command.Family {
	return []command.Family{
		{Name: "hash", Commands: hashCommands()},
		{Name: "set", Commands: setCommands()},
		{Name: "sorted-set", Commands: sortedSetCommands()},
		{Name: "list", Commands: listCommands()},
	}
}

// These constants abbreviate the flags in the tables of commands.
const (
	reads  = command.ReadOnly
	writes = command.Write
)
