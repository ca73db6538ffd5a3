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
	// maxPollers limits how many locked keys are polled for waiting requests. No tenant gets more than remain free.
	maxPollers = 1 << 15
	// maxFailures is the number of failures in a row after which polling of a locked key stops, unless a request waits.
	maxFailures = 3
	maxPause    = 100 * time.Millisecond
)

type address struct{ tenant, key string }

// pollers holds the keys on which this coordinator waits for a lock or another request's claim (coord.Priority) to end.
type pollers struct {
	mu       sync.Mutex // mu also guards the fields of each value in byKey and verdicts.
	byKey    map[address]*poller
	ofTenant map[string]int // ofTenant counts each tenant's keys in byKey.
	verdicts map[coord.TransactionID]*verdict
	running  sync.WaitGroup
}

// poller polls one key for all requests that wait for the key. The poller outlives the requests, or clients with short
// deadlines would never get the lock of a dead coordinator removed.
type poller struct {
	address
	m    *Manager
	wake chan struct{} // wake is signalled when the first request begins to wait for the key.

	meter    coord.Meter // meter is that of the last request that has met the key, which pays for removing its lock.
	waiters  map[*waiter]struct{}
	followed followedLock
	failure  error // failure is the error of the last attempt to remove the key's lock.
}

// followedLock is the last lock that a request has met on a key. Polling goes on until that lock is gone.
type followedLock struct {
	id       coord.TransactionID
	found    time.Time
	unpolled bool // unpolled is set until the next read of the key begins. An earlier read may miss the lock.
}

// waiter is a request that waits for a key.
type waiter struct {
	lock  coord.TransactionID // lock is the transaction whose lock blocks the request, or zero if only a claim does.
	since coord.Since         // since is when a waiting conditional operation began, or 0 for a read.
	began time.Time
	free  chan struct{} // free is closed when the key no longer blocks the request, or polling the key has failed.
}

// blockedBy reports whether the request must go on waiting after a poll has found head.
func (w *waiter) blockedBy(head *coord.ReadResult) bool {
	if isRead := w.since == 0; isRead {
		// The value under a later lock was current during the read, and claims do not hold back reads.
		return head.Lock != nil && head.Lock.ID == w.lock
	}
	return head.Lock != nil || head.Priority.HoldsBack(w.since)
}

// Follow makes sure in the background that the lock of a key goes away, and returns at once.
func (m *Manager) Follow(meter coord.Meter, tenant, key string, lock coord.TransactionID) {
	m.pollers.mu.Lock()
	defer m.pollers.mu.Unlock()
	// Errors do not matter: the next request that meets the lock starts the polling.
	_, _ = m.pollerFor(meter, address{tenant, key}, lock)
}

// pollerFor returns the poller of a blocked key, and starts one if necessary. lock is zero if only a claim blocks the
// key. The caller holds pollers.mu.
func (m *Manager) pollerFor(meter coord.Meter, a address, lock coord.TransactionID) (*poller, error) {
	if m.life.Err() != nil {
		return nil, coord.ErrShuttingDown
	}

	ps := &m.pollers
	p := ps.byKey[a]
	if p == nil {
		// No tenant gets more pollers than remain free, so that one tenant cannot take them all.
		free := maxPollers - len(ps.byKey)
		if ps.ofTenant[a.tenant] >= free {
			return nil, fmt.Errorf("%w: requests of the tenant wait for the locks of %d keys",
				coord.ErrOverloaded, ps.ofTenant[a.tenant])
		}

		p = &poller{
			address: address{strings.Clone(a.tenant), strings.Clone(a.key)}, // The poller outlives the request.
			m:       m,
			wake:    make(chan struct{}, 1),
			waiters: map[*waiter]struct{}{},
		}
		ps.byKey[p.address] = p
		ps.ofTenant[p.tenant]++
		ps.running.Go(p.runOrFree)
	}

	p.meter = meter

	// A known lock keeps the time at which it was found, because its age decides when its transaction is aborted.
	isNewLock := lock != p.followed.id && lock != coord.TransactionID{}
	if isNewLock {
		p.followed = followedLock{id: lock, found: time.Now(), unpolled: true}
	}
	return p, nil
}

// await blocks until a request may try the key again.
func (m *Manager) await(ctx context.Context, meter coord.Meter, a address, request waiter) error {
	request.free = make(chan struct{})
	p, err := m.addWaiter(meter, a, &request)
	if err != nil {
		return err
	}

	select {
	case <-request.free:
		return nil
	case <-ctx.Done():
	}

	m.pollers.mu.Lock()
	defer m.pollers.mu.Unlock()
	delete(p.waiters, &request)
	if errors.Is(ctx.Err(), context.Canceled) {
		return cluster.AbandonError(ctx)
	}

	// The deadline has passed. If the lock has stayed for lack of a quorum, reporting contention would hide an outage.
	if failure, _ := errors.AsType[*coord.QuorumError](p.failure); failure != nil {
		return fmt.Errorf("the key is locked by a transaction that cannot be ended: %w", failure)
	}
	return errLocked
}

// addWaiter hands a request to the poller of its key, and returns that poller.
func (m *Manager) addWaiter(meter coord.Meter, a address, request *waiter) (*poller, error) {
	m.pollers.mu.Lock()
	defer m.pollers.mu.Unlock()

	p, err := m.pollerFor(meter, a, request.lock)
	if err != nil {
		return nil, err
	}

	p.waiters[request] = struct{}{}
	if len(p.waiters) == 1 { // A poller without waiters may be in a long pause.
		select {
		case p.wake <- struct{}{}:
		default:
		}
	}
	return p, nil
}

var errLocked = fmt.Errorf("%w: transactions have held the key until the deadline", coord.ErrContention)

// run polls the key until no request waits, and the followed lock is gone.
func (p *poller) run() {
	m := p.m
	var current *verdict // current tracks the outcome of the transaction whose lock was found last.
	defer func() { m.pollers.leave(current) }()

	// failures counts the rounds in a row that have failed. After too many, a poller without waiters gives up.
	failures := 0
	for {
		trip := m.trip(p.tenant, p.key)
		longestPause := m.pollInterval(p.tenant, p.key)
		if current != nil {
			// A pause of a fraction of the lock's age saves reads, and lengthens the wait only by that fraction.
			// The pace stays if the lock is gone, until the next lock is found.
			longestPause = max(longestPause, min(time.Since(current.found)/graceTrips, maxPause))
		}

		// While no request waits, polls only serve to remove a dead owner's lock, so they get an extra pause.
		p.pauseWhileIdle(min(graceTrips*trip, maxPause))
		backoff.Sleep(m.life, rand.N(longestPause))

		req := coord.ReadRequest{Tenant: p.tenant, Key: p.key, Level: coord.Quorum}
		options := p.beginPoll(trip, longestPause)
		head, err := m.store.Read(m.life, p.payer(), req, options)
		err = unlessAbsent(err)
		goesOn := p.endPoll(&head, err, failures)
		if !goesOn {
			return
		}

		// The lock's owner may have died, so whoever waits for a lock must also end its transaction.
		if head.Lock != nil {
			current = m.pollers.join(current, p, head.Lock)
			err = p.resolve(current, trip)
		}

		if err != nil {
			failures++
		} else {
			failures = 0
		}
	}
}

func (p *poller) payer() coord.Meter {
	p.m.pollers.mu.Lock()
	defer p.m.pollers.mu.Unlock()
	return p.meter
}

// pauseWhileIdle blocks until a request waits for the key, but at most for the given time.
func (p *poller) pauseWhileIdle(limit time.Duration) {
	p.m.pollers.mu.Lock()
	select {
	case <-p.wake: // The signal of an earlier request must not end the pause.
	default:
	}
	idle := len(p.waiters) == 0
	p.m.pollers.mu.Unlock()

	if idle {
		backoff.Wait(p.m.life, limit, p.wake)
	}
}

// beginPoll returns the options of the next read of the key. The read claims the key (coord.Priority) for the oldest
// waiting conditional operation, if that operation has waited long enough.
func (p *poller) beginPoll(trip, pause time.Duration) protocol.ReadOptions {
	p.m.pollers.mu.Lock()
	defer p.m.pollers.mu.Unlock()
	p.followed.unpolled = false

	// The claim must outlast the pause, so that the next poll renews it in time.
	options := protocol.ReadOptions{HeadOnly: true, Urgent: true, PriorityFor: (claimTrips-1)*trip + pause}
	for request := range p.waiters {
		if time.Since(request.began) >= graceTrips*trip {
			options.Priority = options.Priority.Older(coord.Priority{Since: request.since})
		}
	}
	return options
}

// endPoll frees the requests that the key no longer blocks, and removes a poller that is no longer needed.
// head and err are the poll's results. failures counts the rounds in a row that have failed before.
func (p *poller) endPoll(head *coord.ReadResult, err error, failures int) (goesOn bool) {
	ps := &p.m.pollers
	ps.mu.Lock()
	defer ps.mu.Unlock()

	// After a failed poll all requests try the key again, so that each request gets its own error.
	for request := range p.waiters {
		if err != nil || !request.blockedBy(head) {
			close(request.free)
			delete(p.waiters, request)
		}
	}
	if len(p.waiters) > 0 {
		return true
	}

	// Polling goes on without waiters, or clients with short deadlines would never get a dead coordinator's lock
	// removed. A poll says nothing about the lock if the poll has failed, or began before a request met the lock.
	mayBeLocked := err != nil || p.followed.unpolled || (head.Lock != nil && head.Lock.ID == p.followed.id)
	if mayBeLocked && failures < maxFailures && p.m.life.Err() == nil {
		return true
	}

	delete(ps.byKey, p.address)
	ps.ofTenant[p.tenant]--
	if ps.ofTenant[p.tenant] == 0 {
		delete(ps.ofTenant, p.tenant)
	}
	return false
}
