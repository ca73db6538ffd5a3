package watch

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
)

// The tenants of a stream take turns, which bounds the values that the stream holds in memory, and the requests that it
// has at the nodes. In a turn, a tenant starts its watch, sends one batch of changes, or lists its keys.
const (
	turnsPerQueue = 16
	// listedPerTurn is how many batches of a listing a turn has. A broken connection voids every unfinished listing,
	// so most tenants should finish theirs before the next begins.
	listedPerTurn = 32
	// turnPatience is how long a tenant keeps its turn without sending. A slow consumer does not count, because then
	// every tenant would get a turn, and wait with its values in memory.
	turnPatience = time.Second
)

// queue is what tenants wait in for a turn. Each queue is first in, first out, and never delays another.
type queue uint8

const (
	forChanges queue = iota
	forResuming
	forListing
	// forStragglers has the tenants that have failed, lack a quorum, or have lost their last turn to turnPatience.
	forStragglers
	queueCount
)

// queues has the turns of one stream.
type queues [queueCount]*semaphore.Weighted

func newQueues() (all queues) {
	for i := range all {
		all[i] = semaphore.NewWeighted(turnsPerQueue)
	}
	return all
}

// turn is one tenant's place in the queues. Only the tenant's goroutine calls its methods, apart from forfeit.
type turn struct {
	queues  *queues
	timer   *time.Timer // timer calls forfeit. It is nil before the first turn.
	batches int         // batches counts those that were sent in the turn.

	mu        sync.Mutex
	held      *semaphore.Weighted // held is the queue whose turn the tenant has, or nil.
	straggles bool
}

// take waits for a turn in a queue, unless the tenant has one. It fails only if ctx ends.
func (t *turn) take(ctx context.Context, in queue) error {
	t.mu.Lock()
	has := t.held != nil
	if t.straggles {
		in = forStragglers
	}
	t.mu.Unlock()
	if has {
		return nil
	}
	if err := t.queues[in].Acquire(ctx, 1); err != nil {
		return err
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	t.held = t.queues[in]
	t.batches = 0
	if t.timer == nil {
		t.timer = time.AfterFunc(turnPatience, t.forfeit)
	} else {
		t.timer.Reset(turnPatience)
	}
	return nil
}

// keepDuring calls send, and renews turnPatience afterwards. The turn does not end meanwhile.
func (t *turn) keepDuring(send func() error) error {
	if t.timer != nil && t.timer.Stop() {
		defer t.timer.Reset(turnPatience)
	}
	return send()
}

// end gives the turn to the next tenant. Without a turn, it does nothing.
func (t *turn) end() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.held != nil {
		t.straggles = false
		t.release()
	}
}

// forfeit is like end, but makes the tenant wait among the stragglers for its next turn.
func (t *turn) forfeit() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.straggles = true
	if t.held != nil {
		t.release()
	}
}

// release frees the turn. The caller holds mu.
func (t *turn) release() {
	t.timer.Stop()
	t.held.Release(1)
	t.held = nil
}
