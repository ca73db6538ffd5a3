package pebble

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/erasure"
	"github.com/pairdb/coordinator/backends/pebble/internal/jobs"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/backends/pebble/internal/space"
	"github.com/pairdb/coordinator/coord"
)

const (
	// eraseEvery is how often the eraser looks for work. After failures, it waits longer, up to maxErasePause.
	eraseEvery    = 5 * time.Second
	maxErasePause = 10 * time.Minute
	// onTimeSlowdown is how much slower than other jobs the eraser works while it keeps up with its schedule.
	onTimeSlowdown = 4
)

// ledger records where the files may hold dead values. Package erasure describes it.
type ledger struct {
	*erasure.Ledger
	wall func() time.Time
	// unused reports, at a start, whether the node has never held a value.
	unused func() bool
}

func (l *ledger) apply(w *writer, changes []change) {
	for i := range changes {
		ch := &changes[i]
		if ch.before.size > 0 || !ch.exists() {
			l.Note(w.Batch, erasure.SegmentOf(ch.after.key.Token))
		}
		if !ch.exists() {
			l.Note(w.Batch, erasure.Indexes)
		}
	}
}

func (l *ledger) lose(w *writer, lost *loss) {
	for _, span := range lost.tokens {
		l.NoteSpan(w.Batch, span)
	}
}

func (l *ledger) load(db *pebble.DB, w *writer) error {
	l.Ledger = erasure.Load(db, w.Batch, l.wall, l.unused())
	return nil
}

func (l *ledger) save(w *writer) { l.Save(w.Batch) }

// eraser removes dead values from the node's files, and so also frees their space. It rewrites a dirty segment when the
// segment is due. It rewrites all dirty segments if that frees much space, or if a coordinator asks for it.
type eraser struct {
	ledger   *ledger
	expiries *expiryIndex
	freed    *freedBytes
	db       *database
	dir      string
	space    *space.Monitor
	tasks    tasks
	jobs     *jobs.Set
	wake     jobs.Signal

	// Only the job uses these two fields.
	own   *erasePass // own is the unfinished pass that the node has begun by itself, or nil.
	pause time.Duration

	// These two fields are used only in the critical section.
	prepared     *erasePass // prepared is the pass that was cut when a time was last settled, or nil.
	requestedFor int64      // requestedFor is the settled time that identifies the latest compaction.

	mu sync.Mutex
	// requested is the pass for coord.EraseRequest.Compact, or nil. It runs only until requestEnds.
	requested   *erasePass
	requestEnds time.Time
}

// erasePass erases the values that have died before one cut.
type erasePass struct {
	cut      erasure.Cut
	sequence pebble.SeqNum     // A snapshot below sequence can still read those values.
	only     []erasure.Segment // only limits the pass to these segments, unless it is nil.
	dirty    int               // dirty is the number of dirty segments at the cut.
	deleted  int64             // deleted is space.Monitor.Deleted at the cut.

	forSpace     bool // forSpace is set if the pass was begun to free space.
	logsReplaced bool

	// eraser.mu guards the result of the last attempt.
	result error
}

var errOlderSnapshot = errors.New("a snapshot can still read the dead values")

func (e *eraser) serve(ctx context.Context, req coord.EraseRequest) (resp coord.EraseResponse, err error) {
	if req.Compact {
		request := func(cs *criticalSection) error { return e.request(cs, req.Settled) }
		if err := e.tasks.run(ctx, 0, request); err != nil {
			return resp, err
		}
		return e.renewRequest(), nil
	}

	holdsExpired := make(chan bool, 1) // The task may still run after ctx has ended the call.
	err = e.tasks.run(ctx, 0, func(cs *criticalSection) error {
		expired, err := e.accept(cs, req.Deadline, req.Settled)
		holdsExpired <- expired
		return err
	})
	if err != nil {
		return resp, err
	}
	return coord.EraseResponse{HoldsExpired: <-holdsExpired}, nil
}

// accept stores a deadline and a settled time, as far as they are positive. A settled time says that the node has been
// told of every death before it. The node later claims to have erased all those, so it checks the part that it can.
func (e *eraser) accept(cs *criticalSection, deadline time.Duration, settled int64) (holdsExpired bool, err error) {
	if settled > 0 {
		holdsExpired, err = e.expiries.HasBefore(settled)
		if err != nil {
			return false, err
		}
		// An incomplete index may lack the entry of such a value.
		holdsExpired = holdsExpired || len(e.expiries.next()) > 0
	}
	if holdsExpired {
		// An expired value that is not stripped yet is still a record to Pebble, and every rewrite would keep it.
		settled = 0
	}

	if settled > 0 || deadline > 0 {
		err := cs.commit(erasing, func(w *writer) error {
			e.ledger.Set(w.Batch, deadline, settled)
			return nil
		})
		if err != nil {
			return false, err
		}
	}
	if settled <= 0 {
		return holdsExpired, nil
	}

	// The cut is made now, although the node may be asked to compact much later. So no later snapshot delays it.
	return false, e.prepare(cs)
}

// prepare makes the pass for the next compaction.
func (e *eraser) prepare(cs *criticalSection) error {
	pass := new(erasePass)
	if err := e.begin(cs, pass); err != nil {
		return err
	}
	e.prepared = pass
	return nil
}

// request chooses the pass for the compaction that has settled the given time.
func (e *eraser) request(cs *criticalSection, settled int64) error {
	// A running compaction keeps its pass. On a busy node, it would otherwise start over whenever a time is settled.
	if settled > 0 && settled == e.requestedFor {
		return nil
	}
	if e.prepared == nil { // A restart has lost the pass.
		if err := e.prepare(cs); err != nil {
			return err
		}
	}

	e.requestedFor = settled
	e.mu.Lock()
	defer e.mu.Unlock()
	e.requested = e.prepared
	return nil
}

// renewRequest lets the requested pass run for some more time, and returns its state.
func (e *eraser) renewRequest() coord.EraseResponse {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.requestEnds = time.Now().Add(coord.CompactLease)
	e.wake.Notify()

	pass := e.requested
	resp := coord.EraseResponse{Left: len(e.left(pass)), Waiting: errors.Is(pass.result, errOlderSnapshot)}
	if pass.result != nil && !resp.Waiting {
		resp.Failure = pass.result.Error()
	}
	return resp
}

// work is the eraser's job.
func (e *eraser) work(ctx context.Context) (rest time.Duration, err error) {
	err = e.finishPasses(ctx)
	if err == nil || errors.Is(err, errOlderSnapshot) {
		e.pause = eraseEvery
		return e.pause, nil
	}
	e.pause = min(2*e.pause, maxErasePause) // Each attempt may rewrite much before it fails.
	return e.pause, err
}

// finishPasses finishes the requested pass and one own pass, as far as there are any.
func (e *eraser) finishPasses(ctx context.Context) error {
	if err := e.plan(ctx); err != nil {
		return err
	}
	for {
		pass := e.next()
		if pass == nil {
			e.own = nil
			return nil
		}

		err := e.advance(ctx, pass)
		e.mu.Lock()
		pass.result = err
		e.mu.Unlock()
		if errors.Is(err, errOlderSnapshot) {
			return err // The pass keeps its cut, so that a series of overlapping snapshots cannot delay it for ever.
		}
		if err != nil {
			e.own = nil // By the next attempt, other segments may be due, or space may be needed.
			return err
		}
	}
}

// plan begins an own pass if one is needed.
func (e *eraser) plan(ctx context.Context) error {
	pass := erasePass{forSpace: e.space.Reclaimable(e.db.fileBytes) > 0}
	if !pass.forSpace {
		pass.only = e.ledger.Due()
	}
	if e.own != nil || (!pass.forSpace && pass.only == nil) {
		return nil
	}

	if err := e.tasks.await(ctx, func(cs *criticalSection) error { return e.begin(cs, &pass) }); err != nil {
		return err
	}
	e.own = &pass
	return nil
}

// begin makes the cut of a pass.
func (e *eraser) begin(cs *criticalSection, pass *erasePass) error {
	return cs.commit(erasing, func(w *writer) error {
		if pass.forSpace {
			e.ledger.Note(w.Batch, erasure.Indexes) // Deletions also leave dead entries of indexes.
		}
		pass.cut = e.ledger.Cut()
		pass.dirty = len(e.ledger.Dirty(pass.cut))
		pass.deleted = e.space.Deleted.Load()

		e.freed.save(w) // An empty batch would get no sequence number.
		w.whenDurable(func() { pass.sequence = w.SeqNum() })
		return nil
	})
}

// next returns the pass to work on, or nil.
func (e *eraser) next() *erasePass {
	e.mu.Lock()
	defer e.mu.Unlock()
	if time.Now().Before(e.requestEnds) && len(e.left(e.requested)) > 0 {
		return e.requested
	}
	if e.own != nil && len(e.left(e.own)) > 0 {
		return e.own
	}
	return nil
}

// left returns the segments that a pass still has to rewrite.
func (e *eraser) left(pass *erasePass) []erasure.Segment {
	return slices.DeleteFunc(e.ledger.Dirty(pass.cut), func(s erasure.Segment) bool {
		return pass.only != nil && !slices.Contains(pass.only, s)
	})
}

// advance erases the next stretch of segments of an unfinished pass, and stores that progress.
func (e *eraser) advance(ctx context.Context, pass *erasePass) error {
	if err := cmp.Or(ctx.Err(), e.db.failure()); err != nil {
		return err
	}
	left := e.left(pass)
	total := float64(cmp.Or(len(pass.only), pass.dirty))
	progress := e.jobs.Begin("erase")
	progress.Report(1 - float64(len(left))/total)

	// A rewrite keeps what a snapshot can read, and the ledger would then call the segment clean.
	metrics := e.db.Metrics()
	if metrics.Snapshots.Count > 0 && metrics.Snapshots.EarliestSeqNum < pass.sequence {
		return errOlderSnapshot
	}

	// The write-ahead logs have values of all segments, so they are replaced once, before the first is called clean.
	rewriter := e.rewriter(ctx, pass, progress)
	if !pass.logsReplaced {
		if err := e.replaceLogs(ctx, rewriter); err != nil {
			return err
		}
		pass.logsReplaced = true
	}
	stretch := erasure.Stretch(left, metrics.DiskSpaceUsage())
	if err := rewriter.ReplaceTables(ctx, stretch); err != nil {
		return err
	}
	if stretch[0] == erasure.Terms {
		// Terms are in Pebble's keys. As the bounds of the old tables, some have reached the manifests, and the logs
		// of the rewrite itself.
		if err := e.replaceLogs(ctx, rewriter); err != nil {
			return err
		}
		if err := rewriter.ReplaceManifests(ctx); err != nil {
			return err
		}
	}

	progress.Report(1 - float64(len(left)-len(stretch))/total)
	return rewriter.Commit(func(b *layout.Batch) {
		e.ledger.Erased(b, pass.cut, stretch)
		// The deleted bytes are not counted by segment, so each dirty segment is taken to have had an equal share.
		freed := (pass.deleted/int64(pass.dirty) + 1) * int64(len(stretch))
		e.space.Deleted.Store(max(e.space.Deleted.Load()-freed, 0))
	})
}

func (e *eraser) replaceLogs(ctx context.Context, rewriter *erasure.Rewriter) error {
	e.db.files.noReuse.Store(true)
	defer e.db.files.noReuse.Store(false)
	return rewriter.ReplaceLogs(ctx)
}

// rewriter returns a Rewriter with the pace of a pass.
func (e *eraser) rewriter(ctx context.Context, pass *erasePass, progress *jobs.Pass) *erasure.Rewriter {
	commit := func(fill func(*layout.Batch)) error {
		return e.tasks.commit(ctx, erasing, func(w *writer) error {
			fill(w.Batch)
			return nil
		})
	}
	pace := func(bytes uint64, step func() error) error {
		// A pass for space writes less than it reads, and may be a full disk's only way out.
		if free := e.space.Free(); bytes > free && !pass.forSpace {
			return fmt.Errorf("%w: %d MiB are free, and %d MiB are needed", coord.ErrDiskFull, free>>20, bytes>>20+1)
		}
		if err := step(); err != nil {
			return err
		}
		if len(pass.only) == 1 {
			bytes *= onTimeSlowdown
		}
		return progress.Rest(ctx, int64(bytes))
	}
	return &erasure.Rewriter{
		DB: e.db.DB, FS: e.db.files, Dir: e.dir, Commit: commit, Free: e.space.Free, Pace: pace,
	}
}
