package pebble

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/expiry"
	"github.com/pairdb/coordinator/backends/pebble/internal/hashtree"
	"github.com/pairdb/coordinator/backends/pebble/internal/jobs"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/ring"
)

// hashTree has the checksums and sizes of the keys. Its two jobs write the checkpoints of the tree's log, and divide
// leaves: where a range of the ring ends, and where they are crowded.
type hashTree struct {
	*hashtree.Tree
	records  *records
	expiries *expiryIndex
	catalog  *catalog
	tasks    tasks
	jobs     *jobs.Set
	wall     func() time.Time
	warn     func(error)

	uncounted   jobs.Signal       // uncounted wakes the auditor.
	ringChanged atomic.Bool       // ringChanged is set while the leaves may not match the ring.
	changes     []hashtree.Change // changes are those of the current commit.
}

func (h *hashTree) apply(w *writer, changes []change) {
	h.changes = emptied(h.changes)
	for i := range changes {
		before, after := changes[i].before, changes[i].after
		h.changes = append(h.changes, hashtree.Change{
			Key: &after.key, Before: &before.head, After: &after.head, SizeBefore: before.size, SizeAfter: after.size,
		})
	}
	h.Log(w.Batch, h.changes)
	w.whenDurable(func() {
		h.Apply(h.changes)
		clear(h.changes) // They would keep values alive.
	})
}

// lose starts over after any damage. Nobody can name the lost keys, and the range may have had a part of the log.
func (h *hashTree) lose(w *writer, l *loss) {
	if l.total {
		h.Invalidate(w.Batch)
		w.whenDurable(h.Empty)
	} else {
		h.countAgain(w)
	}
}

// countAgain empties the tree, and has the auditor count the records.
func (h *hashTree) countAgain(w *writer) {
	h.Invalidate(w.Batch)
	h.uncounted.Notify()
}

// load replays the tree's log. Without a usable log, the auditor counts the records.
func (h *hashTree) load(db *pebble.DB, w *writer) error {
	now := expiry.After(h.wall())
	h.MoveCutoff(now, nil) // Values that have expired by now do not count as live.
	h.SetEdges(w.Batch, h.edges())
	if err := h.Load(db, w.Batch, h.records.count.Load()); err != nil {
		h.warn(fmt.Errorf("the stored hash tree is unusable, so the keys are counted again: %w", err))
	}
	if h.Totals().Counted {
		_ = h.expireUpTo(now) // The expirer does the rest, and tries again after an error.
		h.noteRing()          // The previous run may have left splits undone.
	}
	return nil
}

func (h *hashTree) save(*writer) {}

// expireUpTo takes one step towards counting exactly the values before a position as expired.
// It must run in the critical section .
func (h *hashTree) expireUpTo(to expiry.Position) error {
	reached, growth, err := h.expiries.Move(h.Cutoff(), to)
	if err == nil {
		h.MoveCutoff(reached, growth)
	}
	return err
}

// checkpoint is the job that writes a checkpoint, if one is due.
func (h *hashTree) checkpoint(ctx context.Context) (rest time.Duration, err error) {
	pass := h.jobs.Begin("checkpoint")
	var written int
	write := func(w *writer) error {
		pass.Report(h.Checkpoint(w.Batch))
		written = w.Len()
		return nil
	}
	step := func(cs *criticalSection) error {
		// Until the expiry index is complete, the sizes may be wrong, and must not outlast a restart.
		if !h.CheckpointDue() || h.records.unindexed.Load() {
			return nil
		}
		return cs.commit(rebuild, write)
	}

	for {
		written = 0
		if err := h.tasks.await(ctx, step); err != nil {
			return restAfter(ctx, err)
		}
		if written == 0 {
			return jobs.UntilWoken, nil
		}
		if err := pass.Rest(ctx, int64(written)); err != nil {
			return 0, err
		}
	}
}

// noteRing makes the leaves follow the ring, in the background.
func (h *hashTree) noteRing() {
	h.ringChanged.Store(true)
	h.SignalSplit()
}

// divide is the job that divides leaves. It reads only the records of those leaves.
func (h *hashTree) divide(ctx context.Context) (rest time.Duration, err error) {
	pace := &recordPacer{pass: h.jobs.Begin("split")}
	ringChanged := h.ringChanged.Swap(false)
	if ringChanged {
		err = h.followRing(ctx, pace)
	}
	if err == nil {
		err = h.divideCrowded(ctx, pace)
	}
	if err != nil {
		h.ringChanged.Store(true)
		return restAfter(ctx, err)
	}
	return jobs.UntilWoken, nil
}

// restAfter returns the result of a job of the tree that has failed.
func restAfter(ctx context.Context, err error) (rest time.Duration, _ error) {
	if unlessFull(err) != nil {
		return jobs.RetryAfter, err
	}
	// Deletions go on while the disk is full. Each of their commits would wake the job, whose task would end a batch.
	backoff.Sleep(ctx, jobs.RetryAfter)
	return 0, nil
}

// edges returns the tokens at which a range can begin, in the current ring and in that after the running migration.
func (h *hashTree) edges() (edges []ring.Token) {
	topology, err := coord.DecodeTopology(h.catalog.encodedTopology())
	if err != nil {
		return nil // The node has no topology yet. Checksums are right without edges, and only cost more.
	}

	nodes := topology.RingNodes()
	if next, err := topology.NextRing(); err == nil && next != nil {
		nodes = append(nodes, next.Nodes()...)
	}
	for _, node := range nodes {
		for i := range min(node.VirtualNodes, ring.MaxVirtualNodes) {
			edges = append(edges, node.Token(i)+1)
		}
	}
	slices.Sort(edges)
	return slices.Compact(edges)
}

// followRing gives the tree the ring's edges, and makes a leaf begin at each.
func (h *hashTree) followRing(ctx context.Context, pace *recordPacer) error {
	edges := h.edges()
	err := h.tasks.commit(ctx, bookkeeping, func(w *writer) error {
		h.SetEdges(w.Batch, edges)
		return nil
	})
	if err != nil {
		return err
	}

	for done := ring.Token(0); ; {
		span, found := h.NextSplit(done)
		if !found {
			return nil
		}

		err := h.split(ctx, span, pace)
		if errors.Is(err, errRecountCancelled) {
			continue
		}
		if err != nil && !errors.Is(err, coord.ErrCorrupt) { // Damage must not hold up the other leaves.
			return err
		}
		done = span.Last + 1
	}
}

// divideCrowded halves the crowded leaves until none is left.
func (h *hashTree) divideCrowded(ctx context.Context, pace *recordPacer) error {
	for from := ring.Token(0); ; {
		half, found := h.NextCrowded(from)
		if !found {
			pace.pass.Report(1)
			return nil
		}

		err := h.split(ctx, half, pace)
		switch {
		case errors.Is(err, coord.ErrCorrupt):
			from = half.Last + 1 // Damage must not hold up the other leaves.
		case err == nil || errors.Is(err, errRecountCancelled):
			from = half.First // Either half may still be crowded.
		default:
			return err
		}
	}
}

// split gives a span its own leaf.
func (h *hashTree) split(ctx context.Context, span ring.Span, pace *recordPacer) error {
	r := h.Begin(span)
	defer h.End(r)
	if err := h.recount(ctx, r, pace, nil); err != nil {
		return err
	}
	return h.tasks.commit(ctx, bookkeeping, func(w *writer) error {
		if !h.Split(w.Batch, r) {
			return errRecountCancelled
		}
		return nil
	})
}

// recordsPerSnapshot is how many records a recount reads from one snapshot, on average.
const recordsPerSnapshot = 8 << 10

var errRecountCancelled = errors.New("the hash tree was reset during a recount")

// recordHook receives a record, and the snapshot that the record is from. An error ends the pass.
type recordHook func(snapshot pebble.Reader, at coord.Position, rec *record) error

// recount passes the records of a recount's span to the recount, and to a hook unless that is nil.
func (h *hashTree) recount(ctx context.Context, r *hashtree.Recount, pace *recordPacer, hook recordHook) error {
	parts := max(h.records.count.Load(), 0)/recordsPerSnapshot + 1
	width := ^ring.Token(0) / ring.Token(parts)
	for first := r.Span.First; ; {
		part := ring.Span{First: first, Last: first + min(width, r.Span.Last-first)}
		part = h.Shorten(part, 2*recordsPerSnapshot) // A partition has far more keys than its share of the ring.
		pace.pass.Report(ring.Span{Last: first}.Share())
		err := h.recountPart(ctx, r, part, pace, hook)
		if !h.Running(r) {
			return errRecountCancelled
		}
		if err != nil || part.Last == r.Span.Last {
			return err
		}
		if pace.betweenParts != nil {
			if err := pace.betweenParts(); err != nil {
				return err
			}
		}
		first = part.Last + 1
	}
}

func (h *hashTree) recountPart(
	ctx context.Context, r *hashtree.Recount, part ring.Span, pace *recordPacer, hook recordHook,
) error {
	var snapshot *pebble.Snapshot
	err := h.tasks.await(ctx, func(*criticalSection) error {
		snapshot = h.records.db.NewSnapshot()
		r.Cover(part.Last)
		return nil
	})
	if err != nil {
		return err
	}
	defer snapshot.Close()

	visit := func(at coord.Position, rec *record) (more bool, err error) {
		r.Count(&at, &rec.head, rec.size)
		if hook != nil {
			if err := hook(snapshot, at, rec); err != nil {
				return false, err
			}
		}
		return true, pace.step(ctx, &at, rec)
	}
	return h.records.walk(ctx, snapshot, coord.ScanRequest{Span: part}, visit)
}

// recordPacer lets a job rest after every checkEvery records.
type recordPacer struct {
	pass    *jobs.Pass
	records int64
	bytes   int64 // bytes were read since the last rest.
	// betweenParts, unless nil, is called after each part of a recount but the last.
	betweenParts func() error
}

// step counts a record that was read. It fails only if ctx ends.
func (p *recordPacer) step(ctx context.Context, at *coord.Position, rec *record) error {
	p.records++
	p.bytes += hashtree.KeyBytes(at, len(rec.value))
	if p.records%checkEvery != 0 {
		return nil
	}
	err := p.pass.Rest(ctx, p.bytes)
	p.bytes = 0
	return err
}
