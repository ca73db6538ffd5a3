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
	// The node's own goroutine does the work, so that passes do not overlap, and Close waits for them.
	result := make(chan error, 1)
	audit := func() {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(n.background, cancel)()
		result <- n.auditor.audit(ctx)
	}

	for requests := n.auditor.requests; ; {
		select {
		case requests <- audit:
			requests = nil
		case err := <-result:
			return err
		case <-n.background.Done():
			return fmt.Errorf("audit: %w", errClosed)
		case <-ctx.Done():
			return fmt.Errorf("audit: %w", ctx.Err())
		}
	}
}

// auditor makes the passes over all records. The same pass checks a counted hash tree, and builds a missing one.
type auditor struct {
	node     *Node
	wake     chan struct{} // wake is signalled when the tree may need to be counted.
	requests chan func()

	// audited is when the last pass ended, in Unix nanoseconds.
	audited atomic.Int64
	// stored is set if that time and the tree are kept on disk. It belongs to the committer goroutine.
	stored bool
}

// load takes the number under layout.AuditedKey, which exists from cluster version 4 on.
func (a *auditor) load(audited uint64) {
	a.stored = audited != 0
	a.audited.Store(cmp.Or(int64(audited), a.node.opts.Wall().UnixNano()))
}

// beginStoring makes the node keep its tree on disk from now on.
func (a *auditor) beginStoring(b *layout.Batch) {
	if !a.stored {
		a.stored = true
		a.save(b)
		a.node.tree.EnableLog()
	}
}

func (a *auditor) save(b *layout.Batch) {
	if a.stored {
		b.PutNumber(layout.AuditedKey, uint64(max(a.audited.Load(), 1)))
		b.PutNumber(layout.AuditResumeKey, 0)
	}
}

func (a *auditor) signal() {
	select {
	case a.wake <- struct{}{}:
	default:
	}
}

// untilDue returns the time until the next audit, or 0. Each node has its own fixed moment in the period,
// so restarts postpone nothing, and the replicas of a key rarely read their disks at the same time.
func (a *auditor) untilDue() time.Duration {
	opts := &a.node.opts
	period := opts.ScrubPeriod
	phase := time.Duration(uint64(ring.VnodeToken(opts.ID, 0)) % uint64(period))
	due := time.Unix(0, a.audited.Load()).Add(phase).Truncate(period).Add(period - phase)

	wait := due.Sub(opts.Wall())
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

// run makes the passes that are due or requested, until the node is closed.
func (a *auditor) run() {
	n := a.node
	for {
		var pause time.Duration
		if !n.tree.Totals().Counted || a.untilDue() == 0 {
			began := time.Now()
			if err := a.resume(n.background); err != nil && n.Unavailable() == nil {
				n.warn(err)
			}
			pause = n.opts.ScrubPeriod / 16 // A pass that keeps failing must not keep the disk busy.
			if !n.tree.Totals().Counted {
				pause = min(pause, recountAfter+recountRest*time.Since(began)) // Quotas and repair wait for the tree.
			}
		}
		if n.tree.Totals().Counted {
			pause = max(pause, a.untilDue())
		}

		select {
		case <-n.background.Done():
			return
		case <-time.After(pause):
		case <-a.wake:
		case audit := <-a.requests:
			audit()
		}
	}
}

// resume finishes the pass that a restart has interrupted, or else makes a complete one.
func (a *auditor) resume(ctx context.Context) error {
	n := a.node
	next, err := layout.Number(n.db, layout.AuditResumeKey)
	if err != nil || next == 0 || !n.tree.Totals().Counted {
		return a.audit(ctx)
	}

	err = a.checkRemainder(ctx, ring.Token(next))
	if errors.Is(err, errRemainderDiffers) || errors.Is(err, errRecountCancelled) {
		return a.audit(ctx) // Only a count of all records can replace the tree.
	}
	if err == nil {
		err = a.checkDisk()
	}
	if err != nil {
		return fmt.Errorf("audit: %w", err)
	}
	return nil
}

var errRemainderDiffers = errors.New("the remaining records differ from the hash tree")

// checkRemainder compares the tree's checksums with the records from a token on. The sizes wait for the next pass.
func (a *auditor) checkRemainder(ctx context.Context, next ring.Token) error {
	n := a.node
	r := n.tree.Begin(n.tree.Remainder(next))
	defer n.tree.End(r)
	pace := a.pacer(r)
	if err := n.recount(ctx, r, pace, nil); err != nil {
		return err
	}

	return n.commitDerived(func(b *layout.Batch) error {
		if _, ok := n.tree.Confirm(r); !ok {
			return errRemainderDiffers
		}
		a.finish(b)
		pace.job.Report(1)
		return nil
	})
}

// auditCheckpoints is how often a pass records at most where it would resume.
const auditCheckpoints = 64

// pacer begins the job of a pass, which records its progress on disk.
func (a *auditor) pacer(r *hashtree.Recount) *recordPacer {
	n := a.node
	pace := &recordPacer{job: n.jobs.Begin("audit")}
	var recordedAt int64
	pace.betweenParts = func() error {
		if pace.records-recordedAt < n.records.count.Load()/auditCheckpoints {
			return nil
		}
		recordedAt = pace.records

		return n.commitDerived(func(b *layout.Batch) error {
			if !a.stored || !n.tree.Totals().Counted || n.space.CheckSmall() != nil {
				return nil
			}
			// After a difference, next is 0, so that a restart cannot skip the correction.
			next, _ := n.tree.Confirm(r)
			b.PutNumber(layout.AuditResumeKey, uint64(next))
			return nil
		})
	}
	return pace
}

// finish records the end of a pass.
func (a *auditor) finish(b *layout.Batch) {
	a.audited.Store(a.node.opts.Wall().UnixNano())
	if a.node.space.CheckSmall() == nil {
		a.save(b)
	}
}

// audit makes one complete pass.
func (a *auditor) audit(ctx context.Context) error {
	err := a.checkMemory(ctx)
	for errors.Is(err, errRecountCancelled) {
		err = a.checkMemory(ctx)
	}
	if err == nil {
		err = a.checkDisk()
	}
	if err != nil {
		return fmt.Errorf("audit: %w", err)
	}
	return nil
}

// checkMemory recounts the records, and makes the tree in memory equal the result.
func (a *auditor) checkMemory(ctx context.Context) error {
	n := a.node
	r := n.tree.Begin(ring.Everything())
	defer n.tree.End(r)

	// A node without a tree has an empty key cache too, and fills both in one pass.
	var load resident.Load
	var building bool
	err := n.betweenCommits(func() error {
		building = !n.tree.Totals().Counted
		if building {
			load = n.records.cache.BeginLoad()
		}
		return nil
	})
	if err != nil {
		return err
	}

	// Whatever else needs to see each record belongs here, so that the records are read only once.
	eachRecord := func(_ pebble.Reader, at coord.Position, rec *record) error {
		if building {
			n.records.cache.load(load, new(n.records.entryOf(at, rec)))
		}
		return nil
	}
	pace := a.pacer(r)
	if err := n.recount(ctx, r, pace, eachRecord); err != nil {
		return err
	}
	if building {
		load.Finish()
	}

	// Values have expired during the pass. The sizes can be compared only at the same cutoff.
	var difference error
	for arrived := false; !arrived; {
		err := n.commitDerived(func(b *layout.Batch) (err error) {
			if !n.tree.Running(r) {
				return errRecountCancelled
			}
			arrived, err = r.CatchUp(n.expiries, n.tree.Cutoff())
			if arrived {
				difference = a.settle(b, r)
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	pace.job.Report(1)
	return difference
}

// settle corrects the tree and the number of keys by a finished recount, and returns what was wrong.
// settle runs on the committer goroutine.
func (a *auditor) settle(b *layout.Batch, r *hashtree.Recount) (difference error) {
	n := a.node

	// After damage, differences are expected: nobody could count the lost keys, or the lost entries of expiries.
	trusted := n.tree.Totals().Counted && !n.records.unindexed.Load()
	if trusted {
		difference = n.tree.Summary().Compare(r.Summary())
	}
	if !trusted || difference != nil || r.Refines(n.tree) {
		n.tree.Adopt(b, r)
		n.forgetter.noteKeyspaces()
	}
	n.treeKeeper.signal() // The ring may have changed during the pass, or there may be memory for more edges now.

	keys := n.tree.Totals().Keys
	previous := n.records.count.Swap(keys)
	if previous != keys {
		b.PutNumber(layout.KeyCountKey, uint64(keys))
		difference = cmp.Or(difference, fmt.Errorf("the number of keys is %d, want %d", previous, keys))
	}

	a.finish(b)
	if !trusted || difference == nil {
		return nil
	}
	return fmt.Errorf("%w: in memory, %w", ErrMiscounted, difference)
}

// checkDisk compares what a restart would load with the tree in memory, and has it written again if it differs.
func (a *auditor) checkDisk() error {
	n := a.node
	var snapshot *pebble.Snapshot
	var want *hashtree.Summary
	var wantKeys int64
	err := n.betweenCommits(func() error {
		snapshot = n.db.NewSnapshot()
		want = n.tree.LogSummary()
		wantKeys = n.records.count.Load()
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
	if difference == nil || !n.tree.Totals().Counted { // The removal of damage also cuts into snapshots.
		return nil
	}

	err = n.commitDerived(func(b *layout.Batch) error {
		n.tree.DiscardLog(b)
		b.PutNumber(layout.KeyCountKey, uint64(n.records.count.Load()))
		return nil
	})
	return cmp.Or(err, fmt.Errorf("%w: on disk, %w", ErrMiscounted, difference))
}
