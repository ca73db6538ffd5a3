package handoff

import (
	"context"
	"fmt"
	"math/bits"
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// refresh reads the hint backlogs from the store. The result includes the batch of hints that was just stored, so
// refresh clears h.storing at the same time.
func (h *Handoff) refresh(ctx context.Context) error {
	backlogs, err := h.store.Backlogs(ctx)
	if err != nil {
		return fmt.Errorf("read the hint backlogs: %w", err)
	}
	h.mu.Lock()
	h.storing, h.stored = nil, backlogs
	h.mu.Unlock()
	for id, p := range h.cluster.View().Peers {
		p.Behind.Store(slices.ContainsFunc(backlogs, func(d coord.HintBacklog) bool { return d.Node == id }))
	}
	return nil
}

// Backlogs returns the backlogs by node id, including the hints and the marks for dropped hints (dirty ranges) that
// are still in memory. A hint that is both stored and in memory may be counted twice for a moment, but is never missed.
func (h *Handoff) Backlogs() map[string]coord.HintBacklog {
	backlogs := map[string]coord.HintBacklog{}
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, d := range h.stored {
		backlogs[d.Node] = d
	}
	for node, pending := range h.waits {
		d := backlogs[node]
		d.Node = node
		d.Hints += pending.Hints
		d.Bytes += pending.Bytes
		if d.Oldest.IsZero() || pending.Oldest.Before(d.Oldest) {
			d.Oldest = pending.Oldest
		}
		backlogs[node] = d
	}
	for i := range h.storing {
		d := backlogs[h.storing[i].Node]
		d.Node = h.storing[i].Node
		countHint(&d, &h.storing[i])
		backlogs[d.Node] = d
	}
	for node, ranges := range h.dirty {
		unstored := 0
		for _, word := range ranges {
			unstored += bits.OnesCount64(word)
		}
		d := backlogs[node]
		d.Node = node
		// The counts of ranges with dropped hints in the store and in memory may overlap, and so are not added.
		d.DirtyRanges = max(d.DirtyRanges, unstored)
		backlogs[node] = d
	}
	return backlogs
}

func countHint(d *coord.HintBacklog, hint *coord.Hint) {
	d.Hints++
	d.Bytes += hint.Size()
	if d.Oldest.IsZero() || hint.Since.Before(d.Oldest) {
		d.Oldest = hint.Since
	}
}
