package handoff

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/cluster"
)

const firstReadTimeout = time.Second

// Options configures a Handoff.
type Options struct {
	HintLifetime   time.Duration // HintLifetime is how long after the start of a write a hint expires.
	ReplayInterval time.Duration // ReplayInterval is the pause between checks for nodes with a backlog.
}

// Handoff keeps and replays the hints of one coordinator. It is safe for concurrent use.
type Handoff struct {
	options Options
	cluster *cluster.Cluster
	store   coord.BacklogStore
	memory  memory
	stored  atomic.Pointer[[]coord.HintBacklog] // stored has the backlogs that were last read from the store.
	wake    chan struct{}                       // wake (capacity 1) signals a node's first hint.

	replaying sync.Map // replaying has the ids of the nodes with a replay in progress as keys.
	replays   sync.WaitGroup
}

// New returns a Handoff that records dirty ranges in store, or discards all hints if store is nil.
// New tries to read the backlogs, so that a backlog does not look empty only for being unread.
func New(ctx context.Context, c *cluster.Cluster, store coord.BacklogStore, options Options) *Handoff {
	h := &Handoff{cluster: c, store: store, options: options, wake: make(chan struct{}, 1)}
	h.memory.queues = map[string]*queue{}
	h.stored.Store(new([]coord.HintBacklog))
	if store != nil {
		_ = h.exchange(ctx, firstReadTimeout) // Run repeats the call, and reports its errors.
	}
	return h
}

// Stats contains the figures of a Handoff.
type Stats struct {
	Replayed    uint64 // Replayed counts the hints delivered since the start.
	Dropped     uint64 // Dropped counts the hints that were left to anti-entropy because of a limit.
	MemoryBytes int64  // MemoryBytes is the size of all hints.
}

// Stats returns the current figures.
func (h *Handoff) Stats() Stats {
	h.memory.mu.Lock()
	defer h.memory.mu.Unlock()
	return h.memory.stats
}

// Add accepts a hint, without waiting.
func (h *Handoff) Add(hint coord.Hint) {
	if h.store != nil && !coord.IsStampedKey(hint.Key) && h.memory.add(hint) {
		select {
		case h.wake <- struct{}{}:
		default:
		}
	}
}

// Backlogs returns this coordinator's hints and the dirty ranges of all coordinators, by node id.
func (h *Handoff) Backlogs() map[string]coord.HintBacklog {
	backlogs := h.memory.backlogs()
	for _, stored := range *h.stored.Load() {
		b := backlogs[stored.Node]
		b.Node = stored.Node
		b.DirtyRanges = max(b.DirtyRanges, stored.DirtyRanges) // The two sets may overlap.
		backlogs[b.Node] = b
	}
	return backlogs
}

// Run replays hints and stores dirty ranges until ctx ends. The remaining hints then become dirty ranges.
func (h *Handoff) Run(ctx context.Context) {
	if h.store == nil {
		return
	}
	// Replays have their own loop, because a silent store must not delay them.
	h.replays.Go(func() {
		for backoff.Sleep(ctx, h.options.ReplayInterval) {
			h.startReplays(ctx)
		}
	})
	for backoff.Wait(ctx, h.options.ReplayInterval, h.wake) {
		h.cluster.Report(ctx, "record dirty ranges", h.exchange(ctx, cluster.BackgroundTimeout))
	}
	h.replays.Wait()
	h.memory.drop(func(time.Time) bool { return true })
	if len(h.memory.unstored()) > 0 {
		ctx = context.WithoutCancel(ctx)
		h.cluster.Report(ctx, "record dirty ranges at shutdown", h.exchange(ctx, cluster.BackgroundTimeout))
	}
}

// exchange stores this coordinator's new dirty ranges, and reads those of all coordinators.
func (h *Handoff) exchange(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	defer h.markBehind()
	unstored := h.memory.unstored()
	for node, ranges := range unstored {
		if err := h.store.MarkDirty(ctx, node, ranges); err != nil {
			return err
		}
	}
	backlogs, err := h.store.Backlogs(ctx)
	if err != nil {
		return fmt.Errorf("read the backlogs: %w", err)
	}
	h.stored.Store(&backlogs)
	h.memory.forget(unstored)
	return nil
}

// markBehind keeps reads at level one away from the nodes that have a backlog.
func (h *Handoff) markBehind() {
	backlogs := h.Backlogs()
	for id, p := range h.cluster.View().Peers {
		_, behind := backlogs[id]
		p.Behind.Store(behind)
	}
}
