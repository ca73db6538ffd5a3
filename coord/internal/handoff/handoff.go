package handoff

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/cluster"
)

// Handoff stores hints in groups, and replays hints to recovered nodes at a rate that the nodes can handle.
// Handoff is safe for concurrent use.
//
// Hints wait in memory so that many can be stored together (see restAfter). A newer version replaces an older
// version of the same key. When memory gets short, hints are stored sooner. Beyond the limits a hint is dropped,
// and the hint's range is marked as dirty for anti-entropy to repair. Writes never wait for any of this work.
// While the store fails, hints are replayed from memory.
type Handoff struct {
	options Options
	cluster *cluster.Cluster
	store   coord.Hints
	wake    chan struct{} // wake (capacity 1) signals that the first hint awaits storing, or that too many do.

	mu      sync.Mutex
	pending map[hintKey]coord.Hint
	taken   map[hintKey]coord.Hint                        // taken contains the hints that the current flush has yet to store.
	bytes   int64                                         // bytes is the total size of the hints in h.pending and h.taken.
	waits   map[string]*coord.HintBacklog                 // waits sums up the hints in h.pending and h.taken, by node id.
	storing []coord.Hint                                  // storing is the batch of hints that is being written to the store.
	dirty   map[string]*[1 << coord.RangeBits / 64]uint64 // dirty has, for each node id, a bitmap of ranges with dropped hints, not yet stored.
	stored  []coord.HintBacklog                           // stored is each node's backlog of hints, as last read from the hint store.

	replaying sync.Map // replaying has the ids of the nodes with a replay in progress as keys.
	replays   sync.WaitGroup
	replayed  atomic.Uint64
	lost      atomic.Uint64 // lost counts the hints that were dropped and left to anti-entropy.
}

type hintKey struct{ node, tenant, key string }

const (
	// maxPendingHints and maxPendingHintBytes limit the hints in memory.
	maxPendingHints     = 50_000
	maxPendingHintBytes = 64 << 20
	// From manyPendingHints or manyPendingHintBytes on, hints are stored without delay.
	manyPendingHints     = maxPendingHints / 2
	manyPendingHintBytes = maxPendingHintBytes / 2
	// One write to the hint store has at most hintGroup hints and hintGroupBytes bytes.
	hintGroup      = 4000
	expireFor      = time.Second
	hintGroupBytes = 16 << 20
	// expireGroup limits how many hints are removed at a time.
	expireGroup = 1000

	// The pause between two flushes of hints to the store is storeRest times the duration of the last flush,
	// but at least storeEvery and at most storeLatest.
	storeEvery  = time.Second
	storeLatest = 5 * time.Second
	storeRest   = 9

	firstReadTimeout = time.Second
	hintStoreTimeout = 5 * time.Second
	hintRetryMin     = 100 * time.Millisecond
	hintRetryMax     = 5 * time.Second

	// orphanAge is the age from which any coordinator replays a hint. A younger hint is left to the hint's writer.
	orphanAge       = 30 * time.Second
	replayPage      = 256
	replayPageBytes = 4 << 20
	replayTimeout   = 3 * time.Second
	maxReplayWindow = 128
	// replayTimePerByte extends replayTimeout, so that a large hint on a slow link does not block all later hints.
	replayTimePerByte = time.Microsecond
)

// Options configures a Handoff.
type Options struct {
	HintLifetime   time.Duration // HintLifetime is how long after the start of a write a hint expires.
	ReplayInterval time.Duration // ReplayInterval is the pause between checks for nodes with a backlog.
}

// New returns a Handoff that keeps hints in store, or discards all hints if store is nil.
// New reads the backlogs, so that a backlog never looks empty only for being unread. If the store is unavailable,
// Run reads the backlogs later.
func New(ctx context.Context, c *cluster.Cluster, store coord.Hints, options Options) (*Handoff, error) {
	h := &Handoff{cluster: c, store: store, options: options, wake: make(chan struct{}, 1),
		pending: map[hintKey]coord.Hint{}, waits: map[string]*coord.HintBacklog{}, dirty: map[string]*[1 << coord.RangeBits / 64]uint64{}}
	if store == nil {
		return h, nil
	}
	bounded, cancel := context.WithTimeout(ctx, firstReadTimeout)
	defer cancel()
	if err := h.refresh(bounded); err != nil && bounded.Err() == nil && !errors.Is(err, coord.ErrMetadataUnavailable) {
		return nil, err
	}
	return h, ctx.Err()
}

// Stats contains the figures of a Handoff.
type Stats struct {
	Replayed    uint64 // Replayed counts the hints delivered since the start.
	Dropped     uint64 // Dropped counts the hints that were left to anti-entropy because of a limit.
	MemoryBytes int64  // MemoryBytes is the size of the hints that are not stored yet.
}

// Stats returns the current figures.
func (h *Handoff) Stats() Stats {
	h.mu.Lock()
	defer h.mu.Unlock()
	return Stats{Replayed: h.replayed.Load(), Dropped: h.lost.Load(), MemoryBytes: h.bytes}
}

// Add accepts a hint, without waiting for the store.
func (h *Handoff) Add(hint coord.Hint) {
	if h.store == nil {
		return
	}
	h.mu.Lock()
	first := !h.waiting()
	h.admit(hint)
	wake := first || h.crowded()
	h.mu.Unlock()
	if wake {
		select {
		case h.wake <- struct{}{}:
		default:
		}
	}
}

// waiting reports whether hints, or ranges with dropped hints, are still only in memory. The caller holds mu.
func (h *Handoff) waiting() bool { return len(h.pending) > 0 || len(h.dirty) > 0 }

// crowded reports whether so many hints are in memory that a flush must not wait. The caller holds mu.
func (h *Handoff) crowded() bool {
	return len(h.pending)+len(h.taken) >= manyPendingHints || h.bytes >= manyPendingHintBytes
}

// state reports whether hints await storing, and whether too many do (see crowded). state locks h.mu.
func (h *Handoff) state() (waiting, crowded bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.waiting(), h.crowded()
}

// restAfter returns the pause before hints are next written to the store, given how long the previous write took.
func restAfter(took time.Duration) time.Duration {
	return min(max(storeRest*took, storeEvery), storeLatest)
}

// admit adds a hint to h.pending, which keeps only the newest hint for each node and key. The caller holds mu.
func (h *Handoff) admit(hint coord.Hint) {
	k := hintKey{hint.Node, hint.Keyspace, hint.Key}
	old, replaces := h.pending[k]
	if replaces && old.Version.Compare(&hint.Version.Head) >= 0 {
		return
	}
	if replaces {
		delete(h.pending, k)
		h.discount(&old)
	}
	if len(h.pending)+len(h.taken) >= maxPendingHints || h.bytes+hint.Size() > maxPendingHintBytes {
		h.markDirty(hint.Node, coord.RangeOf(hint.Token))
		h.lost.Add(1)
		return
	}
	h.pending[k] = hint
	h.bytes += hint.Size()
	if h.waits[hint.Node] == nil {
		h.waits[hint.Node] = &coord.HintBacklog{Node: hint.Node}
	}
	countHint(h.waits[hint.Node], &hint)
}

// discount subtracts a hint from the totals of the hints in memory (h.bytes and h.waits). The caller holds mu.
func (h *Handoff) discount(hint *coord.Hint) {
	h.bytes -= hint.Size()
	d := h.waits[hint.Node]
	d.Hints--
	d.Bytes -= hint.Size()
	if d.Hints == 0 { // The time of a node's oldest hint (d.Oldest) is reset only when no hint is left in memory.
		delete(h.waits, hint.Node)
	}
}

func (h *Handoff) markDirty(node string, r uint16) {
	if h.dirty[node] == nil {
		h.dirty[node] = new([1 << coord.RangeBits / 64]uint64)
	}
	h.dirty[node][r/64] |= 1 << (r % 64)
}

// Run stores and replays hints until ctx ends, and then stores the remaining hints.
func (h *Handoff) Run(ctx context.Context) {
	if h.store == nil {
		return
	}
	defer h.replays.Wait()
	tick := time.NewTicker(h.options.ReplayInterval)
	defer tick.Stop()
	var due <-chan time.Time // due is not nil while a flush of hints to the store is scheduled.
	resting := time.Now()    // resting is the earliest time of the next flush of hints, unless memory is short.
	failing, retry := false, backoff.Backoff{First: hintRetryMin, Limit: hintRetryMax}
	for {
		select {
		case <-ctx.Done():
			last, cancel := context.WithTimeout(context.Background(), hintStoreTimeout)
			defer cancel()
			h.cluster.Report(context.WithoutCancel(ctx), "store hints at shutdown", h.flush(last))
			return
		case <-tick.C:
			h.poll(ctx)
			continue
		case <-h.wake:
			_, crowded := h.state()
			if !crowded || failing { // A failing hint store gets a pause even if hints are filling the memory.
				if due == nil {
					due = time.After(time.Until(resting))
				}
				continue
			}
		case <-due:
		}
		due = nil
		began := time.Now()
		err := h.flush(ctx)
		failing = err != nil && ctx.Err() == nil
		if failing {
			h.cluster.Report(ctx, "store hints", err)
			h.replayPending(ctx)
			due = time.After(retry.Next())
			continue
		}
		retry.Reset()
		resting = time.Now().Add(restAfter(time.Since(began)))
		if waiting, _ := h.state(); waiting {
			due = time.After(time.Until(resting))
		}
	}
}
