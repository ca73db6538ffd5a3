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
)

const (
	// maxWaits limits how many locked keys are polled for waiting requests. No tenant gets more than remain free.
	maxWaits = 1 << 15
	// maxFailures is the number of failures in a row after which polling of a locked key stops, unless a request waits.
	maxFailures = 3
	maxPause    = 100 * time.Millisecond
)

type address struct{ tenant, key string }

// waits holds the keys on which this coordinator waits for a lock or another request's claim (coord.Priority) to end.
type waits struct {
	mu       sync.Mutex // mu also guards the fields of each value in byKey and verdicts.
	byKey    map[address]*wait
	ofTenant map[string]int // ofTenant counts each tenant's keys in byKey.
	verdicts map[coord.TransactionID]*verdict
	running  sync.WaitGroup
}

// wait polls one key for all requests that wait for the key. The wait outlives the requests, or clients with short
// deadlines would never get the lock of a dead coordinator removed.
type wait struct {
	address
	m       *Manager
	wake    chan struct{} // wake is signalled when the first request begins to wait for the key.
	waiters map[*waiter]struct{}

	followed coord.TransactionID // Polling goes on until this transaction's lock on the key is gone.
	found    time.Time           // found is when the lock of transaction w.followed was found.
	news     bool                // news is set if a request met another transaction's lock during the current read of the key.
	failure  error               // failure is the error of the last attempt to remove the key's lock.
}

// waiter is a request that waits for a key.
type waiter struct {
	lock  coord.TransactionID // lock is the transaction whose lock blocks the request, or zero if only a claim does.
	since coord.Since         // since is when a waiting conditional operation began, or 0 for a read.
	began time.Time
	free  chan struct{} // free is closed when the key no longer blocks the request, or polling the key has failed.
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
	_, _ = m.waitFor(address{tenant, key}, lock) // Errors do not matter: the next request that meets the lock starts the polling.
}

// waitFor returns the poller of a blocked key, and starts one if necessary. lock may be zero. The caller holds waits.mu.
func (m *Manager) waitFor(a address, lock coord.TransactionID) (*wait, error) {
	w := m.waits.byKey[a]
	switch {
	case m.life.Err() != nil:
		return nil, coord.ErrShuttingDown
	case w != nil:
	case m.waits.ofTenant[a.tenant] >= maxWaits-len(m.waits.byKey):
		return nil, fmt.Errorf("%w: requests of the tenant wait for the locks of %d keys",
			coord.ErrOverloaded, m.waits.ofTenant[a.tenant])
	default:
		w = &wait{
			address: address{strings.Clone(a.tenant), strings.Clone(a.key)}, m: m,
			wake: make(chan struct{}, 1), waiters: map[*waiter]struct{}{},
		}
		m.waits.byKey[w.address] = w
		m.waits.ofTenant[w.tenant]++
		m.waits.running.Go(w.runOrFree)
	}
	if lock != w.followed && lock != (coord.TransactionID{}) {
		w.followed, w.found, w.news = lock, time.Now(), true
	}
	return w, nil
}

// await blocks until a request may try the key again.
func (m *Manager) await(ctx context.Context, a address, request waiter) error {
	request.free = make(chan struct{})
	m.waits.mu.Lock()
	w, err := m.waitFor(a, request.lock)
	if err != nil {
		m.waits.mu.Unlock()
		return err
	}
	w.waiters[&request] = struct{}{}
	if len(w.waiters) == 1 {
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

// run polls the key until no request waits, and the lock of transaction w.followed is gone.
func (w *wait) run() {
	m := w.m
	var current *verdict // current tracks the outcome of the transaction whose lock was found last.
	defer func() { m.waits.leave(current) }()
	for failures := 0; ; {
		trip := m.store.Trip(w.tenant, w.key)
		longest := trip
		if current != nil { // The longer a lock has lasted, the less often its key is polled.
			longest = max(trip, min(time.Since(current.found)/graceTrips, maxPause))
		}
		if w.unattended() {
			backoff.Wait(m.life, min(graceTrips*trip, maxPause), w.wake)
		}
		backoff.Sleep(m.life, rand.N(longest))
		head, err := m.store.Read(m.life, coord.ReadRequest{
			Tenant: w.tenant, Key: w.key, Level: coord.Quorum,
		}, w.beginPoll(trip, longest))
		err = unlessAbsent(err)
		if !w.endPoll(&head, err, failures) {
			return
		}
		if head.Lock != nil {
			current = m.waits.join(current, w, head.Lock)
			err = w.resolve(current, trip)
		}
		failures++
		if err == nil {
			failures = 0
		}
	}
}

// unattended reports whether no request waits for the key any more.
func (w *wait) unattended() bool {
	w.m.waits.mu.Lock()
	defer w.m.waits.mu.Unlock()
	select {
	case <-w.wake:
	default:
	}
	return len(w.waiters) == 0
}

// beginPoll returns the options of the next read of the key. The read claims the key (coord.Priority) for the oldest
// waiting conditional operation, if that operation has waited long enough.
func (w *wait) beginPoll(trip, pause time.Duration) protocol.ReadOptions {
	w.m.waits.mu.Lock()
	defer w.m.waits.mu.Unlock()
	w.news = false
	options := protocol.ReadOptions{HeadOnly: true, PriorityFor: (claimTrips-1)*trip + pause}
	for request := range w.waiters {
		if time.Since(request.began) >= graceTrips*trip {
			options.Priority = options.Priority.Older(coord.Priority{Since: request.since})
		}
	}
	return options
}

// endPoll frees the requests that the key no longer blocks. After a failed poll all requests are freed, so that each
// request gets its own error. The result reports whether the wait goes on.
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
	if len(w.waiters) > 0 || lasts && failures < maxFailures && w.m.life.Err() == nil {
		return true
	}
	delete(ws.byKey, w.address)
	if ws.ofTenant[w.tenant]--; ws.ofTenant[w.tenant] == 0 {
		delete(ws.ofTenant, w.tenant)
	}
	return false
}
