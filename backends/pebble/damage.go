package pebble

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/jobs"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/backends/pebble/internal/scrub"
	"github.com/pairdb/coordinator/backends/pebble/internal/space"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// Probe returns why the disk does not work, or nil, without waiting for the disk. Even an idle node notices
// a frozen disk, because the node periodically writes its total running time.
func (n *Node) Probe() error {
	if err := n.Unavailable(); err != nil {
		return err
	}
	if took := n.section.stall.stalled(); took > 0 {
		return coord.StalledError(took)
	}
	if damaged, _ := n.scrubber.Stats(); damaged > 0 {
		return fmt.Errorf("%w: %d tables are damaged; coordinator status shows whether they can be rebuilt",
			coord.ErrCorrupt, damaged)
	}
	return nil
}

// discardDamage serves a coord.DiscardRequest.
func (n *Node) discardDamage(ctx context.Context, h coord.Header, req coord.DiscardRequest) error {
	if h.Epoch == 0 {
		return fmt.Errorf("%w: discard damaged ranges: no epoch is given", coord.ErrReplicaRejected)
	}
	spans := ring.Union(req.Spans, len(req.Spans))
	discard := func(cs *criticalSection) error {
		// Under another ring, the replicas that the caller has counted on may no longer have the keys.
		if err := n.recheck(h); err != nil {
			return err
		}
		return n.healer.discard(cs, spans)
	}
	if err := n.tasks.run(ctx, h.Epoch, discard); err != nil {
		return fmt.Errorf("discard damaged ranges: %w", err)
	}
	return nil
}

// healer has Pebble's tables scrubbed, and cuts damage out of them.
type healer struct {
	scrubber *scrub.Scrubber
	db       *database
	space    *space.Monitor
	content  diskLock
	parts    []persistent // parts has everything that a damaged table may have a copy of.
	tasks    tasks
	jobs     *jobs.Set

	period time.Duration
	wall   func() time.Time
	warn   func(message string)

	// scrubbed is the time up to which the tables that were due have been checked, in Unix nanoseconds.
	scrubbed atomic.Int64
}

// load continues where the last run has ended, because tables have also fallen due while the node was down.
func (h *healer) load(db *pebble.DB, _ *writer) error {
	seconds, err := layout.Number(db, layout.ScrubbedKey)
	h.scrubbed.Store(cmp.Or(int64(seconds)*int64(time.Second), h.wall().UnixNano()))
	return err
}

func (h *healer) save(w *writer) {
	w.PutNumber(layout.ScrubbedKey, uint64(max(time.Unix(0, h.scrubbed.Load()).Unix(), 0)))
}

// scrubCatchUp is how many times faster than usual the scrub works while it is behind its schedule.
const scrubCatchUp = 4

// interval returns how often the scrub looks for tables that are due. Each table has its own time in the period.
func (h *healer) interval() time.Duration { return min(h.period/16, time.Minute) }

// work checks the tables that are suspected or have fallen due. Damage to anything but records is cut out at once.
func (h *healer) work(ctx context.Context) (rest time.Duration, err error) {
	began := time.Now()
	now := h.wall()
	behind := min(max(now.Sub(time.Unix(0, h.scrubbed.Load())), 0), h.period) // One period includes every table.
	from := now.Add(-behind)
	to := from.Add(min(behind, scrubCatchUp*h.interval()))

	pass := h.jobs.Begin("scrub")
	h.scrubber.Check(ctx, h.db.DB, from, to, pass.Rest, func(err error) {
		line, _, _ := strings.Cut(err.Error(), "\n") // A warning is one line.
		h.warn(line)
	})
	if err := ctx.Err(); err != nil {
		return 0, err // The check is incomplete, and the next start repeats it.
	}
	h.scrubbed.Store(to.UnixNano())
	pass.Report(float64(to.Sub(to.Truncate(h.period))) / float64(h.period))

	hasNoRecords := func(keys pebble.KeyRange) bool { return !damageOf(keys).takesRecords() }
	if slices.ContainsFunc(h.scrubber.Damaged(), hasNoRecords) {
		err = h.tasks.await(ctx, func(cs *criticalSection) error { return h.discard(cs, nil) })
	}
	return h.interval() - time.Since(began), err
}

// discard removes each unreadable range of Pebble keys whose tokens all lie within the given spans.
func (h *healer) discard(cs *criticalSection, spans []ring.Span) error {
	outside := func(lost ring.Span) bool {
		return !slices.ContainsFunc(spans, func(s ring.Span) bool {
			return s.Contains(lost.First) && s.Contains(lost.Last)
		})
	}

	for _, keys := range h.scrubber.Current(h.db.DB) {
		l := damageOf(keys)
		if slices.ContainsFunc(l.tokens, outside) {
			continue // Nobody is ready to rebuild these keys. Their reads must go on failing, and not find them absent.
		}
		if err := h.space.Check(); err != nil {
			return err // The disk has no room for the keys that other replicas would send back.
		}

		if err := h.commitLoss(cs, l); err != nil {
			return err
		}
		if err := h.excise(cs, keys); err != nil {
			return layout.Explain(err)
		}
		h.warn(fmt.Sprintf("removed a damaged range; %.2g %% of the tokens are rebuilt from other replicas",
			100*ring.Share(l.tokens)))
	}
	// A failed write to disk is hidden from Pebble, so an excision may only have seemed to succeed.
	return h.db.failure()
}

// commitLoss makes the database right both with and without a damaged range.
func (h *healer) commitLoss(cs *criticalSection, l *loss) error {
	h.content.Lock()
	defer h.content.Unlock()
	return cs.commit(fence, func(w *writer) error {
		cs.lose(w, l)
		return nil
	})
}

// excise cuts a range of Pebble keys out of all tables. Whatever the range had of the state that is also in memory
// is restored in the same step.
func (h *healer) excise(cs *criticalSection, keys pebble.KeyRange) error {
	return cs.draft(func(state *writer) error {
		for _, part := range h.parts {
			part.save(state)
		}
		if state.Err != nil {
			return state.Err
		}
		return h.scrubber.Excise(h.db.DB, keys, state.Batch.Batch)
	})
}
