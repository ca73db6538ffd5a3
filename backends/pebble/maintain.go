package pebble

import (
	"context"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
)

const (
	expireEvery  = 50 * time.Millisecond
	measureEvery = time.Second
)

// maintain enforces deadlines and watches the disk until the node is closed. If the node fails, it ends all calls.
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

// saveProgress stores the running time, the deleted bytes and the scrub's place, unless the disk is full or the node
// has failed. saveProgress runs on the committer goroutine, or after that goroutine has ended.
func (n *Node) saveProgress() error {
	if n.db.failure() != nil || n.space.CheckSmall() != nil {
		return nil
	}
	b := n.db.newBatch()
	defer b.Close()
	b.PutNumber(layout.RunningKey, uint64(n.clock.now()))
	b.PutNumber(layout.DeletedKey, uint64(n.space.Deleted.Load()))
	n.saveScrubbed(b)
	// These numbers are not user data, so this commit is no reason to raise the disk's generation.
	defer n.db.changed.Store(n.db.changed.Load())
	return n.db.commit(b)
}

// keepTime periodically logs expired values, subtracts them from the keyspaces' sizes, and stores the running time.
// After a failure, the next tick tries again.
func (n *Node) keepTime() {
	count := time.NewTicker(countExpiredEvery)
	defer count.Stop()
	save := time.NewTicker(saveEvery)
	defer save.Stop()

	for {
		select {
		case <-n.background.Done():
			return
		case <-count.C:
			n.committer.reportExpired()
			n.countExpired()
		case <-save.C:
			_ = n.calls.run(context.Background(), 0, n.saveProgress)
		}
	}
}
