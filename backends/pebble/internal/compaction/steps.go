package compaction

import (
	"bytes"
	"context"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

// InSteps compacts the keys from start to end, in ranges whose tables have about stepBytes. A compaction frees its
// input only at its end, so a single one could need as much free space as the database has data.
//
// Each step first waits for barrier, so that no step begins while a commit hangs on the disk.
func InSteps(ctx context.Context, db *pebble.DB, start, end []byte, stepBytes uint64, barrier func() error) error {
	compact := func(start, end []byte) error {
		if err := barrier(); err != nil {
			return err
		}
		return db.Compact(ctx, start, end, true)
	}
	levels, err := db.SSTables(pebble.WithKeyRangeFilter(start, end))
	if err != nil {
		return err
	}
	tables := slices.Concat(levels...)
	slices.SortFunc(tables, func(a, b pebble.SSTableInfo) int {
		return bytes.Compare(a.Largest.UserKey, b.Largest.UserKey)
	})
	var size uint64
	for _, table := range tables {
		size += table.Size
		last := table.Largest.UserKey
		if size < stepBytes || bytes.Compare(last, start) <= 0 || bytes.Compare(last, end) >= 0 {
			continue
		}
		if err := compact(start, last); err != nil {
			return err
		}
		start = last
		size = 0
	}
	return compact(start, end)
}
