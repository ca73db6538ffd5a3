package conformance

import (
	"errors"
	"slices"
	"testing"

	"github.com/pairdb/coordinator/coord"
)

func markDirtyRanges(t *testing.T, h *hintTest) {
	a, b := h.open(t), h.open(t)
	const all = 1 << coord.RangeBits
	h.markDirty(t, a, "n1", 0, 7, all-1, 7)
	h.wantBacklogs(t, "three ranges", []coord.HintBacklog{{Node: "n1", DirtyRanges: 3}}, a, b)
	h.markDirty(t, b, "n1", 7, 0, all-1)
	h.wantBacklogs(t, "the same ranges again", []coord.HintBacklog{{Node: "n1", DirtyRanges: 3}}, a, b)
	hint := missed("n2", "k", 1, "v")
	h.put(t, a, "c1", hint)
	h.markDirty(t, b, "n2", coord.RangeOf(hint.Token))
	h.markDirty(t, b, "n1", 8)
	h.wantBacklogs(t, "of two nodes", []coord.HintBacklog{{Node: "n1", DirtyRanges: 4}, backlogOf(1, hint)}, a, b)
	h.drop(t, a, hint)
	h.wantBacklogs(t, "dropping hints pays no ranges", []coord.HintBacklog{{Node: "n1", DirtyRanges: 4}, {Node: "n2", DirtyRanges: 1}}, a, b)
	every := make([]uint16, all)
	for i := range every {
		every[i] = uint16(i)
	}
	for range 2 {
		h.markDirty(t, a, "n1", every...)
		h.wantBacklogs(t, "every range", []coord.HintBacklog{{Node: "n1", DirtyRanges: all}, {Node: "n2", DirtyRanges: 1}}, a, b)
	}
	// Concurrent callers do not lose hints.
	stores := []coord.Hints{a, b}
	for _, err := range concurrently(8, func(i int) error {
		return stores[i%2].MarkDirty(h.ctx, "n3", []uint16{uint16(2 * i), uint16(2*i + 1)})
	}) {
		if err != nil {
			t.Error(err)
		}
	}
	h.wantBacklogs(t, "by eight callers", []coord.HintBacklog{{Node: "n1", DirtyRanges: all}, {Node: "n2", DirtyRanges: 1}, {Node: "n3", DirtyRanges: 16}}, a, b)
}

func (h *hintTest) settle(t *testing.T, s coord.Hints, node string, ranges ...uint16) {
	t.Helper()
	if err := s.MarkClean(h.ctx, node, ranges); err != nil {
		t.Fatalf("settle %d ranges of %q: %v", len(ranges), node, err)
	}
}

// wantDirty checks what every handle returns.
func (h *hintTest) wantDirty(t *testing.T, what, node string, want []uint16, stores ...coord.Hints) {
	t.Helper()
	for i, s := range stores {
		if got, err := s.DirtyRanges(h.ctx, node); err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: handle %d lists the ranges %d as dirty for %q, %v; want %d", what, i, got, node, err, want)
		}
	}
}

func settleRanges(t *testing.T, h *hintTest) {
	a, b := h.open(t), h.open(t)
	const last = 1<<coord.RangeBits - 1
	h.wantDirty(t, "nothing was dirty", "n1", nil, a, b)
	h.settle(t, a, "n1", 0, 1, last)
	h.wantBacklogs(t, "what was not dirty is settled", nil, a, b)
	h.markDirty(t, a, "n1", last, 9, 0, 8, 7, 255, 256)
	h.markDirty(t, b, "n2", 8, 9)
	h.wantDirty(t, "in order", "n1", []uint16{0, 7, 8, 9, 255, 256, last}, a, b)
	h.wantDirty(t, "of another node", "n2", []uint16{8, 9}, a, b)
	h.wantDirty(t, "of a node without dirty ranges", "n", nil, a, b)
	h.settle(t, b, "n1", 8, last, 10, 8)
	h.wantDirty(t, "settled, one of them never dirty", "n1", []uint16{0, 7, 9, 255, 256}, a, b)
	h.wantDirty(t, "those of another node stay", "n2", []uint16{8, 9}, a, b)
	h.settle(t, a, "n1")
	h.wantBacklogs(t, "none settled", []coord.HintBacklog{{Node: "n1", DirtyRanges: 5}, {Node: "n2", DirtyRanges: 2}}, a, b)
	h.settle(t, a, "n1", 0, 7, 9, 255, 256)
	h.wantBacklogs(t, "a node that has no pending hints is left out", []coord.HintBacklog{{Node: "n2", DirtyRanges: 2}}, a, b)
	h.markDirty(t, a, "n1", 8)
	h.wantDirty(t, "dirty again", "n1", []uint16{8}, a, b)
	// Settling a range does not drop its hints.
	hint := missed("n2", "k", 1, "v")
	h.put(t, a, "c1", hint)
	h.settle(t, b, "n2", 8, 9, coord.RangeOf(hint.Token))
	h.wantBacklogs(t, "a hint is left", []coord.HintBacklog{{Node: "n1", DirtyRanges: 1}, backlogOf(0, hint)}, a, b)
	h.wantHints(t, "a hint is left", "n2", []coord.Hint{hint}, a, b)
	h.wantDirty(t, "a hint is left", "n2", nil, a, b)
	every := make([]uint16, last+1)
	for i := range every {
		every[i] = uint16(i)
	}
	h.markDirty(t, a, "n3", every...)
	h.wantDirty(t, "every range", "n3", every, a, b)
	h.settle(t, b, "n3", every...)
	h.wantDirty(t, "every range settled", "n3", nil, a, b)
	for _, err := range []error{a.MarkClean(h.ctx, "n1", []uint16{8, last + 1}), a.MarkDirty(h.ctx, "n1", []uint16{9, last + 1})} {
		if err == nil || errors.Is(err, coord.ErrMetadataUnavailable) {
			t.Errorf("a range that does not exist: got %v, want a plain error", err)
		}
	}
	h.wantDirty(t, "after what was rejected", "n1", []uint16{8}, a, b)
}

// settleConcurrently marks and settles ranges at the same time. No change may
// be lost.
func settleConcurrently(t *testing.T, h *hintTest) {
	stores := []coord.Hints{h.open(t), h.open(t)}
	for i := range uint16(8) {
		h.markDirty(t, stores[0], "n1", i)
	}
	for _, err := range concurrently(16, func(i int) error {
		if i < 8 {
			return stores[i%2].MarkClean(h.ctx, "n1", []uint16{uint16(i)})
		}
		return stores[i%2].MarkDirty(h.ctx, "n1", []uint16{uint16(i)})
	}) {
		if err != nil {
			t.Error(err)
		}
	}
	h.wantDirty(t, "eight settled and eight dirty", "n1", []uint16{8, 9, 10, 11, 12, 13, 14, 15}, stores...)
}

func hintBacklogs(t *testing.T, h *hintTest) {
	s, other := h.open(t), h.open(t)
	zero, ten, nine := missedMany("n0", 1, 50, "v"), missedMany("n10", 7, 30, "longer"), missedMany("n9", 5, 40, "")
	h.put(t, s, "c1", nine...)
	h.put(t, s, "c2", ten...)
	h.put(t, s, "c1", zero...)
	h.markDirty(t, s, "n5", 1, 2)
	h.markDirty(t, s, "n9", 3)
	five := coord.HintBacklog{Node: "n5", DirtyRanges: 2}
	h.wantBacklogs(t, "by node", []coord.HintBacklog{backlogOf(0, zero...), backlogOf(0, ten...), five, backlogOf(1, nine...)}, s, other)
	// When the oldest hint is dropped, the next oldest must be found. It may
	// have been stored later.
	oldest := slices.IndexFunc(ten, func(x coord.Hint) bool { return x.Since.Equal(backlogOf(0, ten...).Oldest) })
	h.drop(t, s, ten[oldest])
	ten = slices.Delete(ten, oldest, oldest+1)
	older := missed("n9", "came later", 39, "v")
	h.put(t, s, "c3", older)
	h.wantBacklogs(t, "the oldest changed", []coord.HintBacklog{
		backlogOf(0, zero...), backlogOf(0, ten...), five, backlogOf(1, append(nine, older)...),
	}, s, other)
	h.drop(t, s, zero...)
	h.drop(t, s, nine...)
	h.drop(t, s, older)
	h.wantBacklogs(t, "without hints", []coord.HintBacklog{backlogOf(0, ten...), five, {Node: "n9", DirtyRanges: 1}}, s, other)
}
