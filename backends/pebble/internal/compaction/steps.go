package compaction

import (
	"bytes"
	"context"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

// Pause waits for the commit in progress, and holds back further commits until the first call of resume.
type Pause func() (resume func(), err error)

// waitContext reports when its user begins to wait. DB.Compact gives no other sign that only background work is left.
type waitContext struct {
	context.Context
	waits func()
}

func (c waitContext) Done() <-chan struct{} {
	c.waits()
	return c.Context.Done()
}

// InSteps compacts the keys from start to end, in ranges whose tables have about stepBytes. A compaction frees its
// input only at its end, so a single one could need as much free space as the database has data.
//
// Each step begins by replacing the write-ahead log, under a mutex that commits need too. InSteps therefore pauses the
// commits for that moment. So no step begins behind a commit that hangs, and no commit behind a step that hangs.
func InSteps(ctx context.Context, db *pebble.DB, start, end []byte, stepBytes uint64, pause Pause) error {
	compact := func(start, end []byte) error {
		resume, err := pause()
		if err != nil {
			return err
		}
		defer resume()
		return db.Compact(waitContext{ctx, resume}, start, end, true)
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
		start, size = last, 0
	}
	return compact(start, end)
}
