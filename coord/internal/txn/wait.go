package txn

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/mutant"
)

const (
	// maxWaits limits the keys that are polled. A tenant gets only as many as stay free for the others.
	maxWaits = 1 << 15
	// maxFailures is after how many failures in a row a key is not polled any more, unless a request waits.
	maxFailures = 3
	maxPause    = 100 * time.Millisecond
)

type address struct{ tenant, key string }

// waits holds the keys whose locks or claims this coordinator waits for.
type waits struct {
	mu       sync.Mutex // also protects the waits and verdicts
	byKey    map[address]*wait
	ofTenant map[string]int // the number of its keys
	verdicts map[coord.TransactionID]*verdict
	running  sync.WaitGroup
}

// wait polls one key for all requests that wait for it. It outlives them, or clients with short
// deadlines would never see the lock of a dead coordinator removed.
type wait struct {
	address
	m       *Manager
	wake    chan struct{} // capacity 1
	waiters map[*waiter]struct{}

	followed coord.TransactionID // the lock that it must outlive
	found    time.Time           // that lock
	news     bool                // followed has changed since the poll began
	failure  error               // of the last attempt to end a transaction
}

// waiter is a request that waits for a key.
type waiter struct {
	lock  coord.TransactionID // that it has met; zero for a claim
	since coord.Since         // of a conditional operation; 0 for a read
	began time.Time
	free  chan struct{} // closed when it may try again
}

func (w *waiter) heldUpBy(head *coord.ReadResult) bool {
	if w.since == 0 {
		return head.Lock != nil && head.Lock.ID == w.lock
	}
	return head.Lock != nil || head.Priority.HoldsBack(w.since)
}

// Follow makes sure in the background that the lock of a key goes away, and returns at once.
func (m *Manager) Follow(tenant, key string, lock coord.TransactionID) {
	m.waits.mu.Lock()
	defer m.waits.mu.Unlock()
	_, _ = m.waitFor(address{tenant, key}, lock) // whoever needs the key follows it again
}

// waitFor returns the wait of a key. The lock may be zero. waits.mu is held.
func (m *Manager) waitFor(a address, lock coord.TransactionID) (*wait, error) {
	w := m.waits.byKey[a]
	switch {
	case m.life.Err() != nil:
		return nil, coord.ErrShuttingDown
	case w != nil:
	case m.waits.ofTenant[a.tenant] >= maxWaits-len(m.waits.byKey):
		return nil, fmt.Errorf("%w: requests of the tenant wait for the locks of %d keys", coord.ErrOverloaded, m.waits.ofTenant[a.tenant])
	default:
		w = &wait{address: address{strings.Clone(a.tenant), strings.Clone(a.key)}, m: m, wake: make(chan struct{}, 1), waiters: map[*waiter]struct{}{}}
		m.waits.byKey[w.address] = w
		m.waits.ofTenant[w.tenant]++
		m.waits.running.Go(w.run)
	}
	if lock != w.followed && lock != (coord.TransactionID{}) {
		w.followed, w.found, w.news = lock, time.Now(), true
	}
	return w, nil
}

// await waits until a request may try its key again.
func (m *Manager) await(ctx context.Context, a address, request waiter) error {
	request.free = make(chan struct{})
	m.waits.mu.Lock()
	w, err := m.waitFor(a, request.lock)
	if err != nil {
		m.waits.mu.Unlock()
		return err
	}
	if w.waiters[&request] = struct{}{}; len(w.waiters) == 1 {
		select {
		case w.wake <- struct{}{}:
		default:
		}
	}
	m.waits.mu.Unlock()
	select {
	case <-request.free:
		return nil
	case <-ctx.Done():
	}
	m.waits.mu.Lock()
	defer m.waits.mu.Unlock()
	delete(w.waiters, &request)
	switch failure, _ := errors.AsType[*coord.QuorumError](w.failure); {
	case errors.Is(ctx.Err(), context.Canceled):
		return cluster.AbandonError(ctx)
	case failure != nil:
		return fmt.Errorf("the key is locked by a transaction that cannot be ended: %w", failure)
	}
	return errLocked
}

var errLocked = fmt.Errorf("%w: transactions have held the key until the deadline", coord.ErrContention)

// run polls the key until nobody waits, and the followed lock is gone.
func (w *wait) run() {
	m := w.m
	var current *verdict // of the lock that was found last
	defer func() { m.waits.leave(current) }()
	for failures := 0; ; {
		trip := m.store.Trip(w.tenant, w.key)
		longest := trip
		if current != nil { // a lock that has lasted long is unlikely to go in a moment
			longest = max(trip, min(time.Since(current.found)/graceTrips, maxPause))
		}
		if w.unattended() {
			backoff.Wait(m.life, min(graceTrips*trip, maxPause), w.wake)
		}
		backoff.Sleep(m.life, rand.N(longest))
		head, err := m.store.Read(m.life, coord.ReadRequest{Tenant: w.tenant, Key: w.key, Level: coord.Quorum}, w.beginPoll(trip, longest))
		err = unlessAbsent(err)
		if !w.endPoll(&head, err, failures) {
			return
		}
		if head.Lock != nil {
			current = m.waits.join(current, w, head.Lock)
			err = w.resolve(current, trip)
		}
		if failures++; err == nil {
			failures = 0
		}
	}
}

// unattended reports whether no request waits.
func (w *wait) unattended() bool {
	w.m.waits.mu.Lock()
	defer w.m.waits.mu.Unlock()
	select {
	case <-w.wake:
	default:
	}
	return len(w.waiters) == 0
}

// beginPoll returns the options of the next read. It claims the key for the oldest conditional
// operation, if that has waited long enough.
func (w *wait) beginPoll(trip, pause time.Duration) protocol.ReadOptions {
	w.m.waits.mu.Lock()
	defer w.m.waits.mu.Unlock()
	w.news = false
	options := protocol.ReadOptions{HeadOnly: true, PriorityFor: (claimTrips-1)*trip + pause}
	for request := range w.waiters {
		if time.Since(request.began) >= graceTrips*trip && mutant.Planted != mutant.NoClaims {
			options.Priority = options.Priority.Older(coord.Priority{Since: request.since})
		}
	}
	return options
}

// endPoll frees the requests that the key no longer holds up, or all if the poll has failed, so that they
// get their own errors. It reports whether the wait goes on.
func (w *wait) endPoll(head *coord.ReadResult, err error, failures int) bool {
	ws := &w.m.waits
	ws.mu.Lock()
	defer ws.mu.Unlock()
	for request := range w.waiters {
		if err != nil || !request.heldUpBy(head) {
			close(request.free)
			delete(w.waiters, request)
		}
	}
	lasts := err != nil || w.news || head.Lock != nil && head.Lock.ID == w.followed
	if len(w.waiters) > 0 || lasts && failures < maxFailures && w.m.life.Err() == nil && mutant.Planted != mutant.LeavesEarly {
		return true
	}
	delete(ws.byKey, w.address)
	if ws.ofTenant[w.tenant]--; ws.ofTenant[w.tenant] == 0 {
		delete(ws.ofTenant, w.tenant)
	}
	return false
}
