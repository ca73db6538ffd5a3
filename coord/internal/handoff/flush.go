package handoff

import (
	"context"
	"errors"

	"github.com/pairdb/coordinator/coord"
)

// flush stores the pending hints in batches, and the ranges whose hints were dropped. Hints that arrive meanwhile wait
// for the next flush. Otherwise a flush would never end while a busy node is down, and would hold up replays.
func (h *Handoff) flush(ctx context.Context) error {
	h.mu.Lock()
	h.taken, h.pending = h.pending, map[hintKey]coord.Hint{}
	h.mu.Unlock()
	for {
		group := h.takeGroup()
		if len(group) == 0 {
			break
		}
		if err := h.storeGroup(ctx, group); err != nil {
			h.restore()
			return err
		}
	}
	return h.flushDirty(ctx)
}

func (h *Handoff) storeGroup(ctx context.Context, group []coord.Hint) error {
	ctx, cancel := context.WithTimeout(ctx, hintStoreTimeout)
	defer cancel()
	if err := h.store.PutHints(ctx, h.cluster.Identity.Writer().ID, group); err != nil {
		h.mu.Lock()
		for _, hint := range group {
			h.admit(hint)
		}
		h.storing = nil
		h.mu.Unlock()
		return err
	}
	return h.refresh(ctx)
}

// restore moves the hints that a failed flush has not stored back to h.pending.
func (h *Handoff) restore() {
	h.mu.Lock()
	defer h.mu.Unlock()
	taken := h.taken
	h.taken = nil
	for _, hint := range taken {
		h.discount(&hint)
		h.admit(hint)
	}
}

func (h *Handoff) takeGroup() []coord.Hint {
	h.mu.Lock()
	defer h.mu.Unlock()
	var group []coord.Hint
	size := int64(0)
	for k, hint := range h.taken {
		if len(group) == hintGroup || len(group) > 0 && size+hint.Size() > hintGroupBytes {
			break
		}
		group = append(group, hint)
		size += hint.Size()
		delete(h.taken, k)
		h.discount(&hint)
	}
	h.storing = group
	return group
}

func (h *Handoff) flushDirty(ctx context.Context) error {
	h.mu.Lock()
	dirty := h.dirty
	h.dirty = map[string]*[1 << coord.RangeBits / 64]uint64{}
	h.mu.Unlock()
	if len(dirty) == 0 {
		return nil
	}
	var errs []error
	for node, words := range dirty {
		var ranges []uint16
		for r := range uint16(1 << coord.RangeBits) {
			if words[r/64]&(1<<(r%64)) != 0 {
				ranges = append(ranges, r)
			}
		}
		bounded, cancel := context.WithTimeout(ctx, hintStoreTimeout)
		err := h.store.MarkDirty(bounded, node, ranges)
		cancel()
		if err != nil {
			errs = append(errs, err)
			h.mu.Lock()
			for _, r := range ranges {
				h.markDirty(node, r)
			}
			h.mu.Unlock()
		}
	}
	if len(errs) == 0 {
		bounded, cancel := context.WithTimeout(ctx, hintStoreTimeout)
		defer cancel()
		return h.refresh(bounded)
	}
	return errors.Join(errs...)
}
