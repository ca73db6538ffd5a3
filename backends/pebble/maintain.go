package pebble

import (
	"context"
	"fmt"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
)

const (
	expireEvery  = 50 * time.Millisecond
	measureEvery = time.Second
)

// maintain enforces deadlines and watches the disk until the node is closed. If the node fails, it ends all calls.
// It is no job, and stays out of the critical section, because it must go on while the committer waits for the disk.
func (n *Node) maintain() {
	expire := time.NewTicker(expireEvery)
	defer expire.Stop()
	measure := time.NewTicker(measureEvery)
	defer measure.Stop()

	for {
		select {
		case <-n.background.Done():
			return
		case <-n.db.files.frozen:
			n.fail()
			return
		case now := <-expire.C:
			n.enforceDeadlines(now)
		case <-measure.C:
			n.db.latency.Sample()
			n.checkDisk()
		}
	}
}

// enforceDeadlines ends overdue calls and snapshots. A snapshot keeps overwritten values on the disk.
func (n *Node) enforceDeadlines(now time.Time) {
	n.calls.expire(now)
	n.views.expire(now)
	ended := n.snapshots.Expire(now, n.space.Free())
	if ended > 0 {
		n.opts.Warn("ended the snapshot of a backup, because nobody has read it for long, or the disk is filling up")
	}
}

// checkDisk measures the free space, and replaces a ballast file that a full disk has used up.
func (n *Node) checkDisk() {
	n.db.files.checkDirectory()
	if n.db.files.failure() != nil {
		return // A failed node must leave its directory as it is.
	}
	n.warn(n.space.Measure())
	if n.space.HasRoomForBallast() {
		n.warn(n.db.files.ballast.Renew())
	}
}

// fail finishes all calls with the error that has stopped the node, and tells the node's owner.
func (n *Node) fail() {
	err := n.db.failure()
	n.calls.close(err)
	for _, f := range n.calls.inFlight {
		f.finish(err, func(*coord.Call) bool { return true })
	}
	if !n.closed.Load() { // A closed node returns the error from Close instead.
		n.failureSent.Store(true)
		n.failed <- fmt.Errorf("storage node %s: %w", n.opts.ID, n.db.files.failure())
	}
}

// nodeClock measures the running time of a node across restarts (see coord.Heartbeat.Clock).
type nodeClock struct {
	incarnation uint64        // incarnation identifies this run of the node, and rises each time the node is opened.
	ranBefore   time.Duration // ranBefore is the total running time before the node was last opened.
	sinceOpen   func() time.Duration
	wall        func() time.Time
}

// load gives this run a new incarnation. It is stored before any call is served, so the next run gets a higher one.
func (c *nodeClock) load(db *pebble.DB, w *writer) error {
	previous, err := layout.Number(db, layout.IncarnationKey)
	if err != nil {
		return err
	}
	ranBefore, err := layout.Number(db, layout.RunningKey)
	if err != nil {
		return err
	}

	// The incarnation follows the wall clock, so a disk that was restored from a copy repeats no incarnation.
	c.incarnation = max(previous+1, uint64(max(c.wall().UnixMilli(), 0)))
	c.ranBefore = time.Duration(ranBefore)
	w.PutNumber(layout.IncarnationKey, c.incarnation)
	return nil
}

func (c *nodeClock) save(w *writer) {
	w.PutNumber(layout.IncarnationKey, c.incarnation)
	w.PutNumber(layout.RunningKey, uint64(c.now()))
}

func (c *nodeClock) now() time.Duration { return c.ranBefore + c.sinceOpen() }

// heldSince returns the node's running time at which a record was stored, for computing its age.
func (c *nodeClock) heldSince(stored coord.Moment) time.Duration {
	if stored.Incarnation == c.incarnation {
		return stored.Clock
	}
	return min(stored.Clock, c.ranBefore) // A crash may have lost the last seconds of the node's recorded running time.
}

// saveEvery is how often the node stores its running time. A crash loses at most this much of the count.
const saveEvery = 5 * time.Second

// saveProgress stores the numbers that change without a commit, unless the disk is full or the node has failed.
func (n *Node) saveProgress(cs *criticalSection) error {
	if n.db.failure() != nil {
		return nil
	}
	return unlessFull(cs.commit(bookkeeping, func(w *writer) error {
		n.clock.save(w)
		n.freed.save(w)
		n.healer.save(w)
		n.multiKey.removeEnded(w)
		return nil
	}))
}

// keepProgress is the job that calls saveProgress.
func (n *Node) keepProgress(ctx context.Context) (rest time.Duration, err error) {
	return saveEvery, n.tasks.await(ctx, n.saveProgress)
}
