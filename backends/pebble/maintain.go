package pebble

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/mutant"
)

const (
	expireEvery  = 50 * time.Millisecond
	measureEvery = time.Second
)

// maintain does the periodic work of the node until it is closed, and finishes all calls
// once the node has failed.
func (n *Node) maintain() {
	expire, measure := time.NewTicker(expireEvery), time.NewTicker(measureEvery)
	defer expire.Stop()
	defer measure.Stop()
	for {
		select {
		case <-n.stop:
			return
		case <-n.files.frozen:
			n.fail()
			return
		case now := <-expire.C:
			n.expire(now)
		case <-measure.C:
			n.checkDirectory()
			if n.files.failure() != nil {
				continue
			}
			n.warn(n.space.measure())
			if n.space.plenty(ballastBytes) {
				n.warn(n.files.ballast.renew())
			}
		}
	}
}

func (n *Node) fail() {
	err := n.failure()
	n.finishQueued(err)
	for _, f := range n.inFlight {
		f.finish(err, func(*coord.Call) bool { return true })
	}
	if !n.closed.Load() { // else Close returns it
		n.reported.Store(true)
		n.failed <- fmt.Errorf("storage node %s: %w", n.opts.ID, n.files.failure())
	}
}

// expire finishes the calls whose deadline has passed.
func (n *Node) expire(now time.Time) {
	for _, call := range n.reads.expire(now, n.writes.expire(now, nil)) {
		call.Finish(errLate)
	}
	for _, f := range n.inFlight {
		f.finish(errOverdue, func(call *coord.Call) bool { return expired(call, now) })
	}
}

// inFlight holds the calls that a goroutine is working on, so that others can finish them
// while a disk hangs. Each call belongs to the goroutine that takes it first.
type inFlight struct {
	mu    sync.Mutex
	calls []*coord.Call // nil: taken
}

func (f *inFlight) set(calls []*coord.Call) {
	f.mu.Lock()
	f.calls = calls
	f.mu.Unlock()
}

func (f *inFlight) take(i int) *coord.Call {
	f.mu.Lock()
	defer f.mu.Unlock()
	call := f.calls[i]
	f.calls[i] = nil
	return call
}

// finish takes the calls that match, and finishes them with an error.
func (f *inFlight) finish(err error, match func(*coord.Call) bool) {
	f.mu.Lock()
	var taken []*coord.Call
	for i, call := range f.calls {
		if call != nil && match(call) {
			taken, f.calls[i] = append(taken, call), nil
		}
	}
	f.mu.Unlock()
	for _, call := range taken {
		call.Finish(err)
	}
}

// saveEvery is how often the running time is stored, and so how much of it a crash loses.
const saveEvery = 5 * time.Second

// clock reads the node's own clock (see coord.Heartbeat.Clock).
func (n *Node) clock() time.Duration { return n.ranBefore + n.opts.Clock() }

// heldSince returns the reading of the node's clock from which the age of a record counts.
func (n *Node) heldSince(stored moment) time.Duration {
	switch {
	case stored.incarnation == n.incarnation:
		return stored.clock
	case mutant.Planted == mutant.AgeFromStart:
		return n.ranBefore
	}
	return min(stored.clock, n.ranBefore) // a crash may have set the clock back
}

// loadProgress reads what saveProgress has stored.
func (n *Node) loadProgress() error {
	running, err1 := n.number(runningKey)
	deleted, err2 := n.number(deletedKey)
	n.ranBefore = time.Duration(running)
	n.commits.deleted.Store(int64(deleted))
	return cmp.Or(err1, err2)
}

// saveProgress stores the running time and the count of deleted bytes, unless the disk is
// full or the node has failed. Only the committer calls it, and Close after its end.
func (n *Node) saveProgress() error {
	if n.failure() != nil || n.space.shortage(ballastBytes/4) != nil {
		return nil
	}
	b := n.newBatch()
	defer b.Close()
	b.setNumber(runningKey, uint64(n.clock()))
	b.setNumber(deletedKey, uint64(n.commits.deleted.Load()))
	// A copy of the disk without these numbers lacks nothing, so an idle node keeps its generation.
	defer n.generation.changed.Store(n.generation.changed.Load())
	return b.commit()
}

// keepTime does what the passing of time requires of the committer, until the node is closed.
// A step that is rejected or fails is repeated at the next tick.
func (n *Node) keepTime() {
	count, save := time.NewTicker(countExpiredEvery), time.NewTicker(saveEvery)
	defer count.Stop()
	defer save.Stop()
	for {
		select {
		case <-n.stop:
			return
		case <-count.C:
			n.countExpired()
		case <-save.C:
			_ = n.run(context.Background(), 0, n.saveProgress)
		}
	}
}
