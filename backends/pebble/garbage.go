package pebble

import (
	"context"
	"errors"
	"time"

	"github.com/pairdb/coordinator/backends/pebble/internal/garbage"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
)

// maxLookupTime ends the page of a collection, whose records lie scattered on the disk. A coordinator does not wait
// long for a slow replica, and drops nothing without it.
const maxLookupTime = 250 * time.Millisecond

// garbageIndex connects the index of the records that can become garbage to a Node.
type garbageIndex struct{ garbage.Index }

// add sets the entry of a record in a batch. add runs on the committer goroutine.
func (x *garbageIndex) add(b *layout.Batch, at *coord.Position, rec *record) {
	x.Update(b, at, &coord.Head{}, &rec.head)
}

// isCollection reports whether a scan asks for the current garbage of all keyspaces.
// The scan for a single placeholder names its keyspace, and finds its record faster without the index.
func isCollection(req *coord.ScanRequest) bool {
	return req.DeadFor != 0 && req.Keyspace == "" && req.Snapshot == 0
}

// scan fills the page of a collection. It reads all records of the page's range only if the index cannot help.
func (x *garbageIndex) scan(ctx context.Context, s *records, b *pageBuilder) error {
	if !x.Complete() {
		return s.walk(ctx, s.db, b.walk, b.visit)
	}
	candidates, err := garbage.Search(s.db, &b.req, b.wall)
	if errors.Is(err, garbage.ErrCrowded) {
		return s.walk(ctx, s.db, b.walk, b.visit)
	}
	if err != nil {
		return err
	}
	b.page.OldestUnlisted = candidates.OldestWaiting

	var key []byte
	began := time.Now()
	for _, at := range candidates.Due {
		if err := ctx.Err(); err != nil {
			return err
		}
		// The record decides, and not the entry. The cache does not know how long this very version has been held.
		key = layout.AppendKey(key[:0], layout.Record, &at)
		rec, err := s.get(s.db, key)
		if err == nil {
			err = s.awaitDurable(rec.stored)
		}
		if err != nil {
			return readError(at.Token, at.Keyspace, err)
		}
		if more, err := b.visit(at, &rec); err != nil || !more {
			return err
		}
		if time.Since(began) >= maxLookupTime {
			b.page.Next = new(at)
			return nil
		}
	}

	if candidates.More {
		b.page.Next = &candidates.Due[len(candidates.Due)-1]
	}
	return nil
}
