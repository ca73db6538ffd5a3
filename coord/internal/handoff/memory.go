package handoff

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// replayPending starts to replay the hints in memory, which a failed flush has just put back.
func (h *Handoff) replayPending(ctx context.Context) {
	h.mu.Lock()
	nodes := slices.Sorted(maps.Keys(h.waits))
	h.mu.Unlock()
	for _, node := range nodes {
		h.startReplay(ctx, node, func() hintSource { return h.copyPending(node) })
	}
}

// pendingCopy is a copy of one node's hints in memory, for one replay. The hints share their values with the originals.
type pendingCopy struct {
	handoff *Handoff
	rest    []coord.Hint
}

// copyPending copies a node's hints, and leaves the expired hints to anti-entropy.
func (h *Handoff) copyPending(node string) *pendingCopy {
	c, expired := &pendingCopy{handoff: h}, h.cluster.Clock.Wall().Add(-h.options.HintLifetime)
	h.mu.Lock()
	defer h.mu.Unlock()
	for k, hint := range h.pending {
		if k.node == node && hint.Since.After(expired) {
			c.rest = append(c.rest, hint)
		} else if k.node == node {
			delete(h.pending, k)
			h.discount(&hint)
			h.markDirty(node, coord.RangeOf(hint.Token))
			h.lost.Add(1)
		}
	}
	return c
}

// Hints returns the next hints, in no particular order.
func (c *pendingCopy) Hints(ctx context.Context, _, _ string, _ time.Time, _ *coord.Position, limit int, maxBytes int64) ([]coord.Hint, error) {
	n := 0
	for ; n < min(limit, len(c.rest)) && maxBytes > 0; n++ {
		maxBytes -= c.rest[n].Size()
	}
	page := c.rest[:n]
	c.rest = c.rest[n:]
	return page, ctx.Err()
}

// DropHints removes delivered hints from memory. A hint that a flush is just trying to store is delivered again later.
func (c *pendingCopy) DropHints(_ context.Context, hints []coord.Hint) error {
	h := c.handoff
	h.mu.Lock()
	defer h.mu.Unlock()
	for i := range hints {
		k := hintKey{hints[i].Node, hints[i].Keyspace, hints[i].Key}
		for _, held := range []map[hintKey]coord.Hint{h.pending, h.taken} {
			if old, ok := held[k]; ok && old.Version.Compare(&hints[i].Version.Head) <= 0 {
				delete(held, k)
				h.discount(&old)
			}
		}
	}
	return nil
}
