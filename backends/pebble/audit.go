package pebble

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/hashtree"
	"github.com/pairdb/coordinator/backends/pebble/internal/jobs"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/backends/pebble/internal/resident"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// ErrMiscounted is wrapped by the error of an audit that has found a difference, and has corrected it.
var ErrMiscounted = errors.New("corrected a difference from the records")

// Audit counts all records, at the pace of a background job, while writes continue. It compares the result with the
// hash tree, the sizes and the number of keys, both in memory and as a restart would load them.
// A node audits itself once in each NodeOptions.ScrubPeriod.
func (n *Node) Audit(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(n.background, cancel)()

	err := n.auditor.exclusively(ctx, n.auditor.audit)
	if err != nil && n.closed.Load() {
		return fmt.Errorf("audit: %w", errClosed)
	}
	if err != nil {
		return fmt.Errorf("audit: %w", err)
	}
	return nil
}

// auditor makes the passes over all records. The same pass checks a counted hash tree, and builds a missing one.
type auditor struct {
	records  *records
	tree     *hashTree
	expiries *expiryIndex
	stamped  *stampedKeys
	tasks    tasks
	jobs     *jobs.Set

	nodeID string
	period time.Duration
	wall   func() time.Time

	busy    chan struct{} // busy has an element during a pass, and for ever once the node is closed.
	audited atomic.Int64  // audited is when the last pass ended, in Unix nanoseconds.
}

func (a *auditor) load(db *pebble.DB, w *writer) error {
	audited, err := layout.Number(db, layout.AuditedKey)
	a.audited.Store(cmp.Or(int64(audited), a.wall().UnixNano()))
	if audited == 0 {
		a.save(w) // Otherwise each restart would postpone the first audit.
	}
	return err
}

func (a *auditor) save(w *writer) {
	w.PutNumber(layout.AuditedKey, uint64(max(a.audited.Load(), 1)))
	w.PutNumber(layout.AuditResumeKey, 0)
}

// exclusively makes a pass when no other is running.
func (a *auditor) exclusively(ctx context.Context, pass func(context.Context) error) error {
	select {
	case a.busy <- struct{}{}:
		defer func() { <-a.busy }()
		return pass(ctx)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// close waits for a running pass, whose context has ended, and allows no further one.
func (a *auditor) close() { a.busy <- struct{}{} }

// untilDue returns the time until the next audit, or 0. Each node has its own fixed moment in the period,
// so restarts postpone nothing, and the replicas of a key rarely read their disks at the same time.
func (a *auditor) untilDue() time.Duration {
	period := a.period
	phase := time.Duration(uint64(ring.VnodeToken(a.nodeID, 0)) % uint64(period))
	due := time.Unix(0, a.audited.Load()).Add(phase).Truncate(period).Add(period - phase)

	wait := due.Sub(a.wall())
	if wait > 2*period {
		return 0 // The clock was far ahead at the last audit, which must not suspend all further ones.
	}
	return max(wait, 0)
}

// After a failed count of a missing tree, the node rests for recountAfter, plus recountRest times as long as it took.
const (
	recountAfter = time.Minute
	recountRest  = 4
)

// work is the job that makes a pass when one is due.
func (a *auditor) work(ctx context.Context) (rest time.Duration, err error) {
	if a.tree.Totals().Counted && a.untilDue() > 0 {
		return a.untilDue(), nil
	}

	began := time.Now()
	err = a.exclusively(ctx, a.resume)
	rest = a.period / 16 // A pass that keeps failing must not keep the disk busy.
	if !a.tree.Totals().Counted {
		return min(rest, recountAfter+recountRest*time.Since(began)), err // Quotas and repair wait for the tree.
	}
	return max(rest, a.untilDue()), err
}

// resume finishes the pass that a restart has interrupted, or else makes a complete one.
func (a *auditor) resume(ctx context.Context) error {
	next, err := layout.Number(a.records.db, layout.AuditResumeKey)
	if err != nil || next == 0 || !a.tree.Totals().Counted {
		return a.audit(ctx)
	}

	err = a.checkRemainder(ctx, ring.Token(next))
	if errors.Is(err, errRemainderDiffers) || errors.Is(err, errRecountCancelled) {
		return a.audit(ctx) // Only a count of all records can replace the tree.
	}
	if err != nil {
		return err
	}
	return a.checkDisk(ctx)
}

var errRemainderDiffers = errors.New("the remaining records differ from the hash tree")

// checkRemainder compares the tree's checksums with the records from a token on. The sizes wait for the next pass.
func (a *auditor) checkRemainder(ctx context.Context, next ring.Token) error {
	r := a.tree.Begin(a.tree.Remainder(next))
	defer a.tree.End(r)
	pace := a.pacer(ctx, r)
	if err := a.tree.recount(ctx, r, pace, nil); err != nil {
		return err
	}

	return a.tasks.await(ctx, func(cs *criticalSection) error {
		if _, ok := a.tree.Confirm(r); !ok {
			return errRemainderDiffers
		}
		pace.pass.Report(1)
		return a.finish(cs)
	})
}

// auditCheckpoints is how often a pass records at most where it would resume.
const auditCheckpoints = 64

// pacer begins the job of a pass, which records its progress on disk.
func (a *auditor) pacer(ctx context.Context, r *hashtree.Recount) *recordPacer {
	pace := &recordPacer{pass: a.jobs.Begin("audit")}
	var recordedAt int64
	pace.betweenParts = func() error {
		if pace.records-recordedAt < a.records.count.Load()/auditCheckpoints {
			return nil
		}
		recordedAt = pace.records

		return unlessFull(a.tasks.commit(ctx, bookkeeping, func(w *writer) error {
			if a.tree.Totals().Counted {
				// After a difference, next is 0, so that a restart cannot skip the correction.
				next, _ := a.tree.Confirm(r)
				w.PutNumber(layout.AuditResumeKey, uint64(next))
			}
			return nil
		}))
	}
	return pace
}

// finish records the end of a pass.
func (a *auditor) finish(cs *criticalSection) error {
	a.audited.Store(a.wall().UnixNano())
	return unlessFull(cs.commit(bookkeeping, func(w *writer) error {
		a.save(w)
		return nil
	}))
}

// audit makes one complete pass.
func (a *auditor) audit(ctx context.Context) error {
	err := a.checkMemory(ctx)
	for errors.Is(err, errRecountCancelled) {
		err = a.checkMemory(ctx)
	}
	if err != nil {
		return err
	}
	return a.checkDisk(ctx)
}

// checkMemory recounts the records, and makes the tree in memory equal the result.
func (a *auditor) checkMemory(ctx context.Context) error {
	r := a.tree.Begin(ring.Everything())
	defer a.tree.End(r)

	// A node without a tree has an empty key cache too, and fills both in one pass.
	var load resident.Load
	var building bool
	err := a.tasks.await(ctx, func(*criticalSection) error {
		building = !a.tree.Totals().Counted
		if building {
			load = a.records.cache.BeginLoad()
		}
		return nil
	})
	if err != nil {
		return err
	}

	// Whatever else needs to see each record belongs here, so that the records are read only once.
	eachRecord := func(_ pebble.Reader, at coord.Position, rec *record) error {
		if building {
			a.records.cache.add(load, new(a.records.entryOf(at, rec)))
		}
		return nil
	}
	pace := a.pacer(ctx, r)
	if err := a.tree.recount(ctx, r, pace, eachRecord); err != nil {
		return err
	}
	if building {
		load.Finish()
	}

	// Values have expired during the pass. The sizes can be compared only at the same cutoff.
	var difference error
	for arrived := false; !arrived; {
		err := a.tasks.await(ctx, func(cs *criticalSection) (err error) {
			if !a.tree.Running(r) {
				return errRecountCancelled
			}
			arrived, err = r.CatchUp(a.expiries.Index, a.tree.Cutoff())
			if !arrived {
				return err
			}
			err = cs.commit(refresh, func(w *writer) error {
				difference = a.settle(w, r)
				return nil
			})
			if err != nil {
				return err
			}
			return a.finish(cs)
		})
		if err != nil {
			return err
		}
	}
	pace.pass.Report(1)
	return difference
}

// settle corrects the tree and the number of keys by a finished recount, and returns what was wrong.
func (a *auditor) settle(w *writer, r *hashtree.Recount) (difference error) {
	// After damage, differences are expected: nobody could count the lost keys, or the lost entries of expiries.
	trusted := a.tree.Totals().Counted && !a.records.unindexed.Load()
	if trusted {
		difference = a.tree.Summary().Compare(r.Summary())
	}
	if !trusted || difference != nil || r.Refines(a.tree.Tree) {
		a.tree.Adopt(w.Batch, r)
		a.stamped.noteKeyspaces()
	}
	a.tree.noteRing() // The ring may have changed during the pass, or there may be memory for more edges now.

	keys := a.tree.Totals().Keys
	if previous := a.records.count.Load(); previous != keys {
		a.records.count.set(w, keys)
		difference = cmp.Or(difference, fmt.Errorf("the number of keys is %d, want %d", previous, keys))
	}

	if !trusted || difference == nil {
		return nil
	}
	return fmt.Errorf("%w: in memory, %w", ErrMiscounted, difference)
}

// checkDisk compares what a restart would load with the tree in memory, and has it written again if it differs.
func (a *auditor) checkDisk(ctx context.Context) error {
	var snapshot *pebble.Snapshot
	var want *hashtree.Summary
	var wantKeys int64
	err := a.tasks.await(ctx, func(*criticalSection) error {
		snapshot = a.records.db.NewSnapshot()
		want = a.tree.LogSummary()
		wantKeys = a.records.count.Load()
		return nil
	})
	if err != nil {
		return err
	}
	defer snapshot.Close()

	keys, difference := layout.Number(snapshot, layout.KeyCountKey)
	if difference == nil && int64(keys) != wantKeys {
		difference = fmt.Errorf("the number of keys is %d, want %d", keys, wantKeys)
	}
	if difference == nil && want != nil {
		difference = hashtree.VerifyLog(snapshot, want)
	}
	if difference == nil || !a.tree.Totals().Counted { // The removal of damage also cuts into snapshots.
		return nil
	}

	err = a.tasks.commit(ctx, refresh, func(w *writer) error {
		a.tree.DiscardLog(w.Batch)
		a.records.count.save(w)
		return nil
	})
	return cmp.Or(err, fmt.Errorf("%w: on disk, %w", ErrMiscounted, difference))
}
