package watch

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
)

// The tenants of a stream take turns, which bounds the values that the stream holds in memory, and the requests that it
// has at the nodes. In a turn, a tenant starts its watch, or sends one batch of keys.
const (
	changeTurns    = 32
	listingTurns   = 16
	stragglerTurns = 16
	// turnPatience is how long a tenant keeps its turn without sending. A slow consumer does not count, because then
	// every tenant would get a turn, and wait with its values in memory.
	turnPatience = time.Second
)

// queues has the turns of one stream. Each queue is first in, first out, and never delays another.
type queues struct {
	changes  *semaphore.Weighted
	listings *semaphore.Weighted // listings is for watches that start, or list all keys.
	// stragglers is for tenants that have failed, or have lost their last turn while they waited for the nodes.
	stragglers *semaphore.Weighted
}

func newQueues() queues {
	return queues{
		changes:    semaphore.NewWeighted(changeTurns),
		listings:   semaphore.NewWeighted(listingTurns),
		stragglers: semaphore.NewWeighted(stragglerTurns),
	}
}

// turn is one tenant's place in the queues. Only the tenant's goroutine calls its methods, apart from forfeit.
type turn struct {
	queues *queues
	timer  *time.Timer // timer calls forfeit. It is nil before the first turn.

	mu        sync.Mutex
	held      *semaphore.Weighted // held is the queue whose turn the tenant has, or nil.
	straggles bool
}

// take waits for a turn, unless the tenant has one. It fails only if ctx ends.
func (t *turn) take(ctx context.Context, listing bool) error {
	queue := t.nextQueue(listing)
	if queue == nil {
		return nil
	}
	if err := queue.Acquire(ctx, 1); err != nil {
		return err
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	t.held = queue
	if t.timer == nil {
		t.timer = time.AfterFunc(turnPatience, t.forfeit)
	} else {
		t.timer.Reset(turnPatience)
	}
	return nil
}

// nextQueue returns the queue in which the tenant must wait, or nil if it has a turn.
func (t *turn) nextQueue(listing bool) *semaphore.Weighted {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.held != nil:
		return nil
	case t.straggles:
		return t.queues.stragglers
	case listing:
		return t.queues.listings
	}
	return t.queues.changes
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
