package watch

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
)

// A tenant of a stream needs a permit to work. The number of permits bounds the values that the stream holds in memory,
// and the requests that it has at the nodes. With one permit, a tenant starts its watch, sends one batch of changes, or
// lists its keys. If that outlasts a time slice while all permits are taken, the tenant sends what it has read, and
// queues again.
const (
	permitsPerQueue = 16
	// listedPerPermit is how many batches of a listing one permit covers. A broken connection voids every unfinished
	// listing, so most tenants should finish theirs before the next begins.
	listedPerPermit = 32
	// permitPatience is how long a tenant keeps its permit without sending. A slow consumer does not count, because
	// then every tenant would get a permit, and wait with its values in memory.
	permitPatience = time.Second
	// timeSlice is for how long a tenant starts reads with a permit that others may wait for. A slow consumer counts.
	timeSlice = 250 * time.Millisecond
	// listingSlice replaces timeSlice in the queue of listings, for the same reason as listedPerPermit.
	listingSlice = 10 * time.Second
)

// contention says whether other tenants may be waiting for a tenant's permit.
type contention uint8

const (
	uncontended contention = iota // The queue has a free permit.
	contended
	sliceUsed // The permit is contended, and its time slice is over.
)

// queue is what tenants wait in for a permit. Each queue is first in, first out, and never delays another.
type queue uint8

const (
	forChanges queue = iota
	forResuming
	forListing
	// forStragglers has the tenants that have failed, lack a quorum, or have lost their last permit to permitPatience.
	forStragglers
	queueCount
)

// queues has the permits of one stream.
type queues [queueCount]*semaphore.Weighted

func newQueues() (all queues) {
	for i := range all {
		all[i] = semaphore.NewWeighted(permitsPerQueue)
	}
	return all
}

// permit is the right of one tenant to work, which it holds from take until release or forfeit. Only the tenant's
// goroutine calls its methods, apart from forfeit.
type permit struct {
	queues  *queues
	timer   *time.Timer // timer calls forfeit. It is nil before the first permit.
	batches int         // batches counts those that were sent with the present permit.
	// sliceEnds is when the time slice of the present permit is over. No message postpones it.
	sliceEnds time.Time

	mu        sync.Mutex
	held      *semaphore.Weighted // held is the queue whose permit the tenant has, or nil.
	straggles bool
}

// take waits for a permit in a queue, unless the tenant has one. It fails only if ctx ends.
func (p *permit) take(ctx context.Context, in queue) error {
	p.mu.Lock()
	has := p.held != nil
	if p.straggles {
		in = forStragglers
	}
	p.mu.Unlock()
	if has {
		return nil
	}
	if err := p.queues[in].Acquire(ctx, 1); err != nil {
		return err
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	p.held = p.queues[in]
	p.batches = 0
	p.sliceEnds = time.Now().Add(timeSlice)
	if in == forListing {
		p.sliceEnds = time.Now().Add(listingSlice)
	}
	if p.timer == nil {
		p.timer = time.AfterFunc(permitPatience, p.forfeit)
	} else {
		p.timer.Reset(permitPatience)
	}
	return nil
}

// contention returns the state of the permit that the tenant holds.
func (p *permit) contention() contention {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.held == nil {
		return contended // The tenant has just forfeited the permit.
	}
	hasFree := p.held.TryAcquire(1)
	switch {
	case hasFree:
		p.held.Release(1)
		return uncontended
	case time.Now().Before(p.sliceEnds):
		return contended
	}
	return sliceUsed
}

// keepDuring calls send, and renews permitPatience afterwards. The permit does not expire meanwhile.
func (p *permit) keepDuring(send func() error) error {
	if p.timer != nil && p.timer.Stop() {
		defer p.timer.Reset(permitPatience)
	}
	return send()
}

// release gives the permit to the next tenant. Without a permit, it does nothing.
func (p *permit) release() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.held != nil {
		p.straggles = false
		p.giveBack()
	}
}

// forfeit is like release, but makes the tenant wait among the stragglers for its next permit.
func (p *permit) forfeit() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.straggles = true
	if p.held != nil {
		p.giveBack()
	}
}

// giveBack returns the permit to its queue. The caller holds mu.
func (p *permit) giveBack() {
	p.timer.Stop()
	p.held.Release(1)
	p.held = nil
}
