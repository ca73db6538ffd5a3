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
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
)

const (
	// eraseEvery is how often the eraser looks for work. After failures, it waits longer, up to maxErasePause.
	eraseEvery    = 5 * time.Second
	maxErasePause = 10 * time.Minute
	// onTimeSlowdown is how much slower than other jobs the eraser works while it keeps up with its schedule.
	onTimeSlowdown = 4
	// eraseLeastFree is the space that the eraser's own commits need. They may use more of the reserve than any
	// other commit, because nothing else is sure to free a full disk.
	eraseLeastFree = 1 << 20
)

// eraser removes dead values from the node's files, and so also frees their space. It rewrites a dirty segment when the
// segment is due. It rewrites all dirty segments if that frees much space, or if a coordinator asks for it.
type eraser struct {
	node   *Node
	ledger *erasure.Ledger
	wake   chan struct{}
	own    *erasePass // own is the unfinished pass that the node has begun by itself, or nil. Only run uses it.

	// Only the committer goroutine uses these two fields.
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

// Erase implements coord.Replica.
func (n *Node) Erase(ctx context.Context, req coord.EraseRequest) (coord.EraseResponse, error) {
	resp, err := n.eraser.serve(ctx, req)
	if err != nil {
		return coord.EraseResponse{}, fmt.Errorf("erase dead values: %w", err)
	}
	return resp, nil
}

func (e *eraser) serve(ctx context.Context, req coord.EraseRequest) (resp coord.EraseResponse, err error) {
	n := e.node
	if err := cmp.Or(n.Unavailable(), n.disk.Check(req.Generation)); err != nil {
		return resp, err
	}

	holdsExpired := make(chan bool, 1) // The task may still run after ctx has ended the call.
	err = n.calls.run(ctx, 0, func() error {
		expired, err := e.accept(req)
		holdsExpired <- expired
		return err
	})
	if err != nil {
		return resp, err
	}
	if req.Compact {
		resp = e.renewRequest()
	}
	resp.HoldsExpired = <-holdsExpired
	return resp, nil
}

// accept stores what a request tells, and prepares the requested pass. It runs on the committer goroutine.
func (e *eraser) accept(req coord.EraseRequest) (holdsExpired bool, err error) {
	if req.Compact {
		return false, e.request(req.Settled)
	}

	n := e.node
	if req.Settled > 0 {
		holdsExpired, err = n.expiries.HasBefore(req.Settled)
		if err != nil {
			return false, err
		}
		holdsExpired = holdsExpired || n.records.unindexed.Load()
	}
	if holdsExpired {
		req.Settled = 0
	}
	if req.Settled > 0 || req.Deadline > 0 {
		if _, err := e.commit(func(b *layout.Batch) { e.ledger.Set(b, req.Deadline, req.Settled) }); err != nil {
			return false, err
		}
	}

	if req.Settled <= 0 {
		return holdsExpired, nil
	}
	// The cut is made now, although the node's turn may come much later. So no later snapshot delays the pass.
	return false, e.prepare()
}

// prepare makes the pass for the next compaction. It runs on the committer goroutine.
func (e *eraser) prepare() error {
	pass := new(erasePass)
	if err := e.begin(pass); err != nil {
		return err
	}
	e.prepared = pass
	return nil
}

// request chooses the pass for the compaction that has settled the given time. It runs on the committer goroutine.
func (e *eraser) request(settled int64) error {
	// A running compaction keeps its pass. On a busy node, it would otherwise start over whenever a time is settled.
	if settled > 0 && settled == e.requestedFor {
		return nil
	}
	if e.prepared == nil { // A restart has lost the pass.
		if err := e.prepare(); err != nil {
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
	select {
	case e.wake <- struct{}{}:
	default:
	}

	pass := e.requested
	resp := coord.EraseResponse{Left: len(e.left(pass)), Waiting: errors.Is(pass.result, errOlderSnapshot)}
	if pass.result != nil && !resp.Waiting {
		resp.Failure = pass.result.Error()
	}
	return resp
}

// noteChange records in a batch what a change of a key leaves in the files.
func (e *eraser) noteChange(b *layout.Batch, ch *change) {
	removed := !ch.after.head.Exists()
	if ch.before.size > 0 || removed {
		e.ledger.Note(b, erasure.SegmentOf(ch.after.key.Token))
	}
	if removed {
		e.ledger.Note(b, erasure.Indexes)
	}
}

// run erases until the node is closed.
func (e *eraser) run() {
	n := e.node
	pause := eraseEvery
	timer := time.NewTimer(pause)
	defer timer.Stop()

	for {
		select {
		case <-n.background.Done():
			return
		case <-timer.C:
		case <-e.wake:
		}

		err := e.work()
		if err == nil || errors.Is(err, errOlderSnapshot) {
			pause = eraseEvery
		} else if n.Unavailable() == nil {
			n.warn(fmt.Errorf("erase dead values: %w", err))
			pause = min(2*pause, maxErasePause)
		}
		timer.Reset(pause)
	}
}

// work finishes the requested pass and one own pass, as far as there are any.
func (e *eraser) work() error {
	if err := e.plan(); err != nil {
		return err
	}
	for {
		pass := e.next()
		if pass == nil {
			e.own = nil
			return nil
		}

		err := e.advance(pass)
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
func (e *eraser) plan() error {
	n := e.node
	pass := erasePass{forSpace: n.space.Reclaimable(func() uint64 { return n.Stats().FileBytes }) > 0}
	if !pass.forSpace {
		pass.only = e.ledger.Due()
	}
	if e.own != nil || (!pass.forSpace && pass.only == nil) {
		return nil
	}

	if err := n.betweenCommits(func() error { return e.begin(&pass) }); err != nil {
		return err
	}
	e.own = &pass
	return nil
}

// begin makes the cut of a pass. It runs on the committer goroutine.
func (e *eraser) begin(pass *erasePass) (err error) {
	pass.sequence, err = e.commit(func(b *layout.Batch) {
		if pass.forSpace {
			e.ledger.Note(b, erasure.Indexes) // Deletions also leave dead entries of indexes.
		}
		pass.cut = e.ledger.Cut()
		pass.dirty = len(e.ledger.Dirty(pass.cut))
		pass.deleted = e.node.space.Deleted.Load()
		b.PutNumber(layout.DeletedKey, uint64(pass.deleted)) // An empty batch would get no sequence number.
	})
	return err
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

// advance erases the next group of segments of an unfinished pass, and stores that progress.
func (e *eraser) advance(pass *erasePass) error {
	n := e.node
	if err := n.Unavailable(); err != nil {
		return err
	}
	left := e.left(pass)
	total := float64(cmp.Or(len(pass.only), pass.dirty))
	job := n.jobs.Begin("erase")
	job.Report(1 - float64(len(left))/total)

	metrics := n.db.Metrics()
	if metrics.Snapshots.Count > 0 && metrics.Snapshots.EarliestSeqNum < pass.sequence {
		return errOlderSnapshot
	}

	rewriter := e.rewriter(pass, job.Rest)
	if !pass.logsReplaced {
		n.db.files.noReuse.Store(true)
		err := rewriter.ReplaceLogs(n.background)
		n.db.files.noReuse.Store(false)
		if err != nil {
			return err
		}
		pass.logsReplaced = true
	}
	group := erasure.Group(left, metrics.DiskSpaceUsage())
	if err := rewriter.ReplaceTables(n.background, group); err != nil {
		return err
	}

	job.Report(1 - float64(len(left)-len(group))/total)
	return rewriter.Commit(func(b *layout.Batch) {
		e.ledger.Erased(b, pass.cut, group)
		// The deleted bytes are not counted by segment, so each dirty segment is taken to have had an equal share.
		freed := (pass.deleted/int64(pass.dirty) + 1) * int64(len(group))
		n.space.Deleted.Store(max(n.space.Deleted.Load()-freed, 0))
	})
}

// rewriter returns a Rewriter with the pace of a pass.
func (e *eraser) rewriter(pass *erasePass, rest func(context.Context, int64) error) *erasure.Rewriter {
	n := e.node
	commit := func(fill func(*layout.Batch)) error {
		return n.betweenCommits(func() error {
			_, err := e.commit(fill)
			return err
		})
	}
	pace := func(bytes uint64, step func() error) error {
		// A pass for space writes less than it reads, and may be a full disk's only way out.
		if free := n.space.Free(); bytes > free && !pass.forSpace {
			return fmt.Errorf("%w: %d MiB are free, and %d MiB are needed", coord.ErrDiskFull, free>>20, bytes>>20+1)
		}
		if err := step(); err != nil {
			return err
		}
		if len(pass.only) == 1 {
			bytes *= onTimeSlowdown
		}
		return rest(n.background, int64(bytes))
	}
	return &erasure.Rewriter{
		DB: n.db.DB, FS: n.db.files, Dir: n.opts.Dir, Commit: commit, Free: n.space.Free, Pace: pace,
	}
}

// commit commits what a function adds to a batch, and returns its sequence number. It runs on the committer goroutine.
func (e *eraser) commit(fill func(*layout.Batch)) (pebble.SeqNum, error) {
	n := e.node
	if err := n.space.CheckSmall(); err != nil && n.space.Free() < eraseLeastFree {
		return 0, err
	}
	b := n.db.newBatch()
	defer b.Close()
	fill(b)

	// No key changes, so this commit is no reason to raise the disk's generation.
	defer n.db.changed.Store(n.db.changed.Load())
	err := n.db.commit(b)
	return b.SeqNum(), err
}
