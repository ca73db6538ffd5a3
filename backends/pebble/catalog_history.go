package pebble

import (
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// catalogHistory has the last changes of the node's tenant records since its start, the oldest first.
// A position in it is a checksum of all records. Unlike a counter, a checksum means the same on every node, after a
// restart, and on a disk that has gone back in time.
type catalogHistory []recordChange

type recordChange struct {
	id     string
	before uint64 // before is the checksum of all records before the change.
}

func (h *catalogHistory) add(id string, before uint64) {
	if len(*h) == coord.MaxCatalogPage {
		*h = (*h)[1:]
	}
	*h = append(*h, recordChange{id, before})
}

// changedSince returns the records that have changed since the node had a checksum, sorted by id.
// The caller holds c.mu.
func (c *catalog) changedSince(checksum uint64) (records []coord.TenantRecord, known bool) {
	var ids []string
	earlier := c.checksum
	for i := len(c.history) - 1; i >= 0 && earlier != checksum; i-- {
		ids = append(ids, c.history[i].id)
		earlier = c.history[i].before
	}
	if earlier != checksum {
		return nil, false
	}

	slices.Sort(ids)
	for _, id := range slices.Compact(ids) {
		r, _ := c.find(id)
		records = append(records, r)
	}
	return records, true
}
