// Package collections implements the Redis commands of hashes, sets, sorted sets and lists.
//
// A collection is one value (see package collection). A command, a MULTI block or a script decodes the value, works on
// the members in memory, and stores all members again. So the cost grows with the size of the collection.
// The commands of a block or script share the decoded members. A command therefore must not change or reorder the
// members before an error reply, unless the error aborts the block or script (resp.Refusal). A command must also call
// value.visit to account for work that the size of the reply does not show.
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
