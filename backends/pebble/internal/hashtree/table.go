package hashtree

import (
	"slices"
	"strings"

	"github.com/pairdb/coordinator/coord"
)

// Table adds up the number of keys and the checksum of a token range, for each keyspace.
type Table struct {
	only      string
	checksums map[string]coord.KeyspaceChecksum
}

// NewTable returns an empty table for the named keyspace, or for all keyspaces if the name is "".
func NewTable(only string) *Table {
	return &Table{only, map[string]coord.KeyspaceChecksum{}}
}

// Add adds a number of keys and the exclusive or of their checksums.
func (t *Table) Add(keyspace string, keys int64, sum uint64) {
	if t.only == "" || keyspace == t.only {
		s := t.checksums[keyspace]
		t.checksums[keyspace] = coord.KeyspaceChecksum{
			Keyspace: keyspace, Keys: s.Keys + keys, Checksum: s.Checksum ^ sum,
		}
	}
}

// Take returns the checksums, sorted, and empties the table.
func (t *Table) Take() coord.SpanChecksums {
	checksums := make(coord.SpanChecksums, 0, len(t.checksums))
	for _, s := range t.checksums {
		if s.Keys != 0 {
			checksums = append(checksums, s)
		}
	}
	clear(t.checksums)
	slices.SortFunc(checksums, func(a, b coord.KeyspaceChecksum) int { return strings.Compare(a.Keyspace, b.Keyspace) })
	return checksums
}
