package conformance

import (
	"errors"
	"slices"
	"testing"

	"github.com/pairdb/coordinator/coord"
)

// Backlogs checks the dirty ranges of a coord.BacklogStore, given two handles of one empty store.
func Backlogs(t *testing.T, a, b coord.BacklogStore) {
	const last = 1<<coord.RangeBits - 1
	ctx := t.Context()
	stores := []coord.BacklogStore{a, b}
	want := func(what string, err error, ranges ...uint16) {
		t.Helper()
		backlogs := []coord.HintBacklog{{Node: "n1", DirtyRanges: len(ranges)}, {Node: "n2", DirtyRanges: 1}}
		if len(ranges) == 0 {
			backlogs = backlogs[1:]
		}
		for _, s := range stores {
			dirty, listErr := s.DirtyRanges(ctx, "n1")
			all, sumErr := s.Backlogs(ctx)
			if err := errors.Join(err, listErr, sumErr); err != nil || !slices.Equal(dirty, ranges) ||
				!slices.Equal(all, backlogs) {
				t.Errorf("%s: got the ranges %d and %+v, want %d: %v", what, dirty, all, ranges, err)
			}
		}
	}
	want("another node", a.MarkDirty(ctx, "n2", []uint16{8}))
	want("clean what is clean", a.MarkClean(ctx, "n1", []uint16{0, 8}))
	want("mark", a.MarkDirty(ctx, "n1", []uint16{last, 8, 0, 7, 8}), 0, 7, 8, last)
	want("mark again", b.MarkDirty(ctx, "n1", []uint16{7}), 0, 7, 8, last)
	want("clean some", b.MarkClean(ctx, "n1", []uint16{8, last, 10}), 0, 7)
	for _, change := range []error{
		a.MarkClean(ctx, "n1", []uint16{7, last + 1}), a.MarkDirty(ctx, "n1", []uint16{9, last + 1}),
	} {
		if change == nil || errors.Is(change, coord.ErrMetadataUnavailable) {
			t.Errorf("a range that does not exist: got %v, want a plain error", change)
		}
	}
	want("after rejected changes", nil, 0, 7)
	errs := concurrently(16, func(i int) error {
		if i < 8 {
			return stores[i%2].MarkClean(ctx, "n1", []uint16{uint16(i)})
		}
		return stores[i%2].MarkDirty(ctx, "n1", []uint16{uint16(i)})
	})
	want("concurrent changes", errors.Join(errs...), 8, 9, 10, 11, 12, 13, 14, 15)
	every := make([]uint16, last+1)
	for i := range every {
		every[i] = uint16(i)
	}
	want("mark all", a.MarkDirty(ctx, "n1", every), every...)
	want("clean all", b.MarkClean(ctx, "n1", every))
}
