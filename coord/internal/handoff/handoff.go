package handoff

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/cluster"
)

// Handoff is safe for concurrent use. It stores hints in groups, and replays them to nodes
// that respond again, at a rate that those nodes can handle.
//
// Hints wait in memory so that many can be stored together (see restAfter). A
// newer version replaces an older one of the same key. When memory gets short,
// hints are stored sooner. Beyond the limits they are dropped, and their
// ranges are marked as dirty, so that a comparison of replicas repairs them
// later. Writes never wait for any of this.
type Handoff struct {
	options Options
	cluster *cluster.Cluster
	store   coord.Hints
	wake    chan struct{} // capacity 1: there is something to store, or a lot

	mu      sync.Mutex
	pending map[hintKey]coord.Hint
	taken   map[hintKey]coord.Hint                        // pending when the current flush began
	bytes   int64                                         // of pending and taken
	waits   map[string]*coord.HintBacklog                 // pending and taken, by node
	storing []coord.Hint                                  // the group that is being stored
	dirty   map[string]*[1 << coord.RangeBits / 64]uint64 // by node; not stored yet
	stored  []coord.HintBacklog                           // what is stored, as last read

	replaying sync.Map // node id -> struct{}
	replays   sync.WaitGroup
	replayed  atomic.Uint64
	lost      atomic.Uint64 // hints dropped in favour of dirty ranges
}

type hintKey struct{ node, tenant, key string }

const (
	// maxPendingHints and maxPendingHintBytes limit the hints in memory.
	maxPendingHints     = 50_000
	maxPendingHintBytes = 64 << 20
	// Above these limits, hints are stored at once.
	manyPendingHints     = maxPendingHints / 2
	manyPendingHintBytes = maxPendingHintBytes / 2
	// hintGroup and hintGroupBytes limit one write to the store.
	hintGroup      = 4000
	expireFor      = time.Second
	hintGroupBytes = 16 << 20
	// expireGroup limits how many hints are removed at a time.
	expireGroup = 1000

	// Hints wait between storeEvery and storeLatest. Within these bounds, they
	// wait storeRest times as long as it took to store the previous ones.
	storeEvery  = time.Second
	storeLatest = 5 * time.Second
	storeRest   = 9

	hintStoreTimeout = 5 * time.Second
	hintRetryMin     = 100 * time.Millisecond
	hintRetryMax     = 5 * time.Second

	// orphanAge is the age from which other coordinators than its writer
	// replay a hint.
	orphanAge       = 30 * time.Second
	replayPage      = 256
	replayPageBytes = 4 << 20
	replayTimeout   = 3 * time.Second
	maxReplayWindow = 128
)

// Options configures a Handoff.
type Options struct {
	HintLifetime   time.Duration // counted from the start of the write
	ReplayInterval time.Duration // between checks for nodes with a backlog
}

// New returns a Handoff that keeps hints in store. With a nil store it discards
// them. It reads the backlogs first, so that unread ones are never taken for empty.
func New(ctx context.Context, c *cluster.Cluster, store coord.Hints, options Options) (*Handoff, error) {
	h := &Handoff{cluster: c, store: store, options: options, wake: make(chan struct{}, 1),
		pending: map[hintKey]coord.Hint{}, waits: map[string]*coord.HintBacklog{}, dirty: map[string]*[1 << coord.RangeBits / 64]uint64{}}
	if store == nil {
		return h, nil
	}
	return h, h.refresh(ctx)
}

// Stats contains the figures of a Handoff.
type Stats struct {
	Replayed    uint64 // hints delivered since the start
	Dropped     uint64 // hints replaced by dirty ranges, because a limit was reached
	MemoryBytes int64  // of hints that are not stored yet
}

// Stats returns the current figures.
func (h *Handoff) Stats() Stats {
	h.mu.Lock()
	defer h.mu.Unlock()
	return Stats{Replayed: h.replayed.Load(), Dropped: h.lost.Load(), MemoryBytes: h.bytes}
}

// Add accepts a hint. It does not wait for the store.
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

// waiting reports whether there is anything to store. mu is held.
func (h *Handoff) waiting() bool { return len(h.pending) > 0 || len(h.dirty) > 0 }

// crowded reports whether so much is waiting that it must be stored now. mu is
// held.
func (h *Handoff) crowded() bool {
	return len(h.pending)+len(h.taken) >= manyPendingHints || h.bytes >= manyPendingHintBytes
}

// state returns waiting and crowded.
func (h *Handoff) state() (waiting, crowded bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.waiting(), h.crowded()
}

// restAfter returns how long to wait before the next flush, if the previous
// one took a given time.
func restAfter(took time.Duration) time.Duration {
	return min(max(storeRest*took, storeEvery), storeLatest)
}

// admit keeps the newest hint for its node and key. mu is held.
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

// discount updates the totals for a hint that is no longer pending. mu is held.
func (h *Handoff) discount(hint *coord.Hint) {
	h.bytes -= hint.Size()
	d := h.waits[hint.Node]
	d.Hints--
	d.Bytes -= hint.Size()
	if d.Hints == 0 { // before that, Oldest may belong to a hint that is gone
		delete(h.waits, hint.Node)
	}
}

func (h *Handoff) markDirty(node string, r uint16) {
	if h.dirty[node] == nil {
		h.dirty[node] = new([1 << coord.RangeBits / 64]uint64)
	}
	h.dirty[node][r/64] |= 1 << (r % 64)
}

// Run stores and replays hints until ctx ends, and then stores the remaining
// ones.
func (h *Handoff) Run(ctx context.Context) {
	if h.store == nil {
		return
	}
	defer h.replays.Wait()
	tick := time.NewTicker(h.options.ReplayInterval)
	defer tick.Stop()
	var due <-chan time.Time // set while a flush is scheduled
	resting := time.Now()    // no flush before this time, unless crowded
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
			if !crowded || failing { // after a failure, the store gets a pause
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
