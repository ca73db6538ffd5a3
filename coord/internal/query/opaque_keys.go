package query

import (
	"context"
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/term"
)

// unplaced returns the opaque keys that the page has yet to read.
func (s *indexScan) unplaced(shown *evidence) []coord.OpaqueKey {
	return slices.DeleteFunc(shown.unknown(), func(key coord.OpaqueKey) bool { return s.placed[key.Key] })
}

// placeOpaque reads the opaque keys, and so learns their places. It leaves the page at least half of its budget, or a
// page with many such keys would hardly advance.
func (s *indexScan) placeOpaque(ctx context.Context, shown *evidence) error {
	var keys []string
	if s.reading.Checks() {
		// The rounds wait for the locks. A crowded key is read even if a minority shows it, as an entry would be.
		for _, key := range shown.opaque {
			if !key.Locked && !s.placed[key.Key] {
				keys = append(keys, key.Key)
			}
		}
	} else {
		for _, key := range s.unplaced(shown) {
			keys = append(keys, key.Key)
		}
	}
	if len(keys) == 0 {
		return nil
	}

	if err := s.Reread(ctx, keys); err != nil {
		return fmt.Errorf("%s must read %d keys that are locked or crowded: %w", s.index, len(keys), err)
	}
	return s.budget.renew(ctx, 0)
}

// errTooCrowded is the error of a query whose nodes have too many opaque keys, of which none is locked.
func (s *indexScan) errTooCrowded() error {
	return fmt.Errorf("%w: %s cannot serve this prefix, because %d or more of its keys have arrays of over %d "+
		"elements; shorten those, or set scan", coord.ErrIndexNotFound, s.index, coord.MaxOpaqueKeys, term.MaxElements)
}

const (
	// optionalLockWaits is how often a page waits for locks before it reads the locked keys instead. New transactions
	// may keep replacing the old ones.
	optionalLockWaits = 3
	// maxLockWaits is how often it waits while the nodes refuse to name all opaque keys.
	maxLockWaits = 16
)

// awaitLocks reads a sample of some locked keys, and so waits until their transactions have ended. The locks of a dead
// coordinator end only by such a read, so each call of a page takes a sample that is four times as large as the last.
func (s *indexScan) awaitLocks(ctx context.Context, locked []string) error {
	s.lockWaits++
	sample := make([]coord.KeyVersion, min(1<<(2*s.lockWaits), len(locked)))
	for i := range sample {
		// A transaction unlocks its keys in order, so the sample ends with the last one.
		sample[i] = coord.KeyVersion{Key: locked[(i+1)*len(locked)/len(sample)-1], Undecided: true}
	}
	if err := s.budget.renew(ctx, len(sample)); err != nil {
		return fmt.Errorf("%s must wait for %d keys that are locked: %w", s.index, len(locked), err)
	}

	s.budget.read(len(sample))
	const noValues = 1
	_, err := s.Settle(ctx, s.budget.meter, s.Tenant, sample, noValues)
	return err
}
