package engine

import (
	"context"
	"errors"
	"fmt"
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// handoff collects hints, stores them in groups, and replays them to nodes
// that answer again, at a rate that those nodes can handle.
//
// Hints wait in memory so that many can be stored together (see restAfter). A
// newer version replaces an older one of the same key. When memory gets short,
// hints are stored sooner. Beyond the limits they are dropped, and their
// ranges are marked as owed, so that a comparison of replicas repairs them
// later. Writes never wait for any of this.
type handoff struct {
	c     *Coordinator
	store coord.Hints
	wake  chan struct{} // capacity 1: there is something to store, or a lot

	mu      sync.Mutex
	pending map[hintKey]coord.Hint
	taken   map[hintKey]coord.Hint                        // pending when the current flush began
	bytes   int64                                         // of pending and taken
	waits   map[string]*coord.HintBacklog                 // pending and taken, by node
	storing []coord.Hint                                  // the group that is being stored
	owed    map[string]*[1 << coord.RangeBits / 64]uint64 // by node; not stored yet
	debts   []coord.HintBacklog                           // what is stored, as last read

	replaying sync.Map // node id -> struct{}
	replayed  atomic.Uint64
	lost      atomic.Uint64 // hints dropped in favour of owed ranges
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

func newHandoff(c *Coordinator, store coord.Hints) *handoff {
	return &handoff{c: c, store: store, wake: make(chan struct{}, 1),
		pending: map[hintKey]coord.Hint{}, waits: map[string]*coord.HintBacklog{}, owed: map[string]*[1 << coord.RangeBits / 64]uint64{}}
}

// add accepts a hint. It does not wait for the store.
func (h *handoff) add(hint coord.Hint) {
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
func (h *handoff) waiting() bool { return len(h.pending) > 0 || len(h.owed) > 0 }

// crowded reports whether so much is waiting that it must be stored now. mu is
// held.
func (h *handoff) crowded() bool {
	return len(h.pending)+len(h.taken) >= manyPendingHints || h.bytes >= manyPendingHintBytes
}

// state returns waiting and crowded.
func (h *handoff) state() (waiting, crowded bool) {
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
func (h *handoff) admit(hint coord.Hint) {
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
		h.owe(hint.Node, coord.RangeOf(hint.Token))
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

// discount updates the sums for a hint that is no longer pending. mu is held.
func (h *handoff) discount(hint *coord.Hint) {
	h.bytes -= hint.Size()
	d := h.waits[hint.Node]
	d.Hints--
	d.Bytes -= hint.Size()
	if d.Hints == 0 { // before that, Oldest may belong to a hint that is gone
		delete(h.waits, hint.Node)
	}
}

func countHint(d *coord.HintBacklog, hint *coord.Hint) {
	d.Hints++
	d.Bytes += hint.Size()
	if d.Oldest.IsZero() || hint.Since.Before(d.Oldest) {
		d.Oldest = hint.Since
	}
}

func (h *handoff) owe(node string, r uint16) {
	if h.owed[node] == nil {
		h.owed[node] = new([1 << coord.RangeBits / 64]uint64)
	}
	h.owed[node][r/64] |= 1 << (r % 64)
}

// run stores and replays hints until ctx ends, and then stores the remaining
// ones.
func (h *handoff) run(ctx context.Context) {
	tick := time.NewTicker(h.c.options.ReplayInterval)
	defer tick.Stop()
	var due <-chan time.Time // set while a flush is scheduled
	resting := time.Now()    // no flush before this time, unless crowded
	failing, pause := false, hintRetryMin
	for {
		select {
		case <-ctx.Done():
			last, cancel := context.WithTimeout(context.Background(), hintStoreTimeout)
			defer cancel()
			h.c.report(context.WithoutCancel(ctx), "store hints at shutdown", h.flush(last))
			return
		case <-tick.C:
			h.look(ctx)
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
			h.c.report(ctx, "store hints", err)
			due = time.After(pause)
			pause = min(2*pause, hintRetryMax)
			continue
		}
		pause = hintRetryMin
		resting = time.Now().Add(restAfter(time.Since(began)))
		if waiting, _ := h.state(); waiting {
			due = time.After(time.Until(resting))
		}
	}
}

// flush stores the pending hints and owed ranges in groups. Hints that arrive
// in the meantime wait for the next flush. Otherwise a flush would never end
// while a busy node is down, and replays to other nodes would wait.
func (h *handoff) flush(ctx context.Context) error {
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
	return h.flushOwed(ctx)
}

func (h *handoff) storeGroup(ctx context.Context, group []coord.Hint) error {
	ctx, cancel := context.WithTimeout(ctx, hintStoreTimeout)
	defer cancel()
	if err := h.store.PutHints(ctx, h.c.identity.writer().ID, group); err != nil {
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

// restore makes hints pending again that were taken but not stored.
func (h *handoff) restore() {
	h.mu.Lock()
	defer h.mu.Unlock()
	taken := h.taken
	h.taken = nil
	for _, hint := range taken {
		h.discount(&hint)
		h.admit(hint)
	}
}

// refresh reads what nodes are owed. This includes the hints that were just
// stored, so the ledger always counts them.
func (h *handoff) refresh(ctx context.Context) error {
	debts, err := h.store.Backlogs(ctx)
	if err != nil {
		return fmt.Errorf("read the hints and ranges owed to storage nodes: %w", err)
	}
	h.mu.Lock()
	h.storing, h.debts = nil, debts
	h.mu.Unlock()
	for id, p := range h.c.view.Load().peers {
		p.indebted.Store(slices.ContainsFunc(debts, func(d coord.HintBacklog) bool { return d.Node == id }))
	}
	return nil
}

func (h *handoff) takeGroup() []coord.Hint {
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

func (h *handoff) flushOwed(ctx context.Context) error {
	h.mu.Lock()
	owed := h.owed
	h.owed = map[string]*[1 << coord.RangeBits / 64]uint64{}
	h.mu.Unlock()
	if len(owed) == 0 {
		return nil
	}
	var errs []error
	for node, words := range owed {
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
				h.owe(node, r)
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

// ledger returns what every node is owed, including hints and ranges that are
// still in memory. A hint that is both stored and in memory may be counted
// twice for a moment, but is never missed.
func (h *handoff) ledger() map[string]coord.HintBacklog {
	ledger := map[string]coord.HintBacklog{}
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, d := range h.debts {
		ledger[d.Node] = d
	}
	for node, pending := range h.waits {
		d := ledger[node]
		d.Node = node
		d.Hints += pending.Hints
		d.Bytes += pending.Bytes
		if d.Oldest.IsZero() || pending.Oldest.Before(d.Oldest) {
			d.Oldest = pending.Oldest
		}
		ledger[node] = d
	}
	for i := range h.storing {
		d := ledger[h.storing[i].Node]
		d.Node = h.storing[i].Node
		countHint(&d, &h.storing[i])
		ledger[d.Node] = d
	}
	for node, ranges := range h.owed {
		unstored := 0
		for _, word := range ranges {
			unstored += bits.OnesCount64(word)
		}
		d := ledger[node]
		d.Node = node
		d.DirtyRanges = max(d.DirtyRanges, unstored) // it is unknown which of them are also stored
		ledger[node] = d
	}
	return ledger
}

// noteMissed creates hints for the replicas that missed a version.
func (o *operation) noteMissed(fx *effects) {
	if o.c.handoff == nil {
		return
	}
	sub := o.machine.common()
	for missed := fx.missed; missed != 0; missed = missed.without(missed.first()) {
		o.c.handoff.add(coord.Hint{
			Node: sub.targets[missed.first()].node, Keyspace: sub.tenant, Key: sub.key, Token: sub.token,
			Version: *fx.version, Committed: fx.committed, Since: o.began,
		})
	}
}
