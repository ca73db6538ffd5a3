// Package scanslots shares a storage node's capacity for scans among tenants and background work.
//
// Each tenant has its own queue, and so has all background work together. The queues are served in rotation, as in
// Nagle's fair queueing (RFC 970). A queue with fewer running scans goes first, so that long scans win no larger share.
//
// A node has five slots, of which one queue may hold four. A queue takes 1,024 waiting scans. Once 8,192 wait in all,
// only an empty queue accepts another. Further scans fail with ErrFull.
//
// The invariant: no queue holds all slots. So one busy tenant makes nobody else wait, and background work that waits
// holds at least one slot, or gets the next one.
//
// The command "go test ./backends/pebble/internal/scanslots" tests this package.
package scanslots

import (
	"container/list"
	"context"
	"errors"
	"sync"
)

// Background is the owner of all scans that serve no client. Any other owner is the keyspace of a tenant.
const Background = ""

const (
	allSlots   = 5
	ownerSlots = allSlots - 1

	// maxOwnerWaiting bounds each queue. Once maxWaiting scans wait in all, only an empty queue accepts another.
	maxOwnerWaiting = 1024
	maxWaiting      = 8 * maxOwnerWaiting
)

var (
	// ErrFull rejects a scan whose owner has too many scans waiting.
	ErrFull = errors.New("too many scans are waiting")
	// ErrClosed rejects a scan after Close.
	ErrClosed = errors.New("the node is closed")
)

// Slots limits the scans that run at once. Slots is safe for concurrent use.
type Slots struct {
	closed chan struct{}

	mu       sync.Mutex
	idle     sync.Cond         // idle is signalled when running becomes 0.
	queues   map[string]*queue // queues has the owners with a running or waiting scan.
	rotation list.List         // rotation has each *queue with a waiting scan, the least recently served first.
	running  int
	waiting  int
}

// queue has the scans of one owner.
type queue struct {
	owner   string
	running int
	waiters list.List     // waiters has a channel for each waiting scan, which is closed when the scan gets its slot.
	place   *list.Element // place is the queue's element of Slots.rotation, while waiters is not empty.
}

// New returns Slots that are all free.
func New() *Slots {
	s := &Slots{closed: make(chan struct{}), queues: map[string]*queue{}}
	s.idle.L = &s.mu
	return s
}

// Acquire waits until the owner gets a slot, or fails with ErrFull, ErrClosed or the error of ctx.
// After a success, the caller must call Release.
func (s *Slots) Acquire(ctx context.Context, owner string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.isClosed() {
		return ErrClosed
	}
	q := s.queues[owner]
	if q == nil {
		q = &queue{owner: owner}
		s.queues[owner] = q
	}

	// A slot is free only if no waiting scan may take it, so this scan overtakes nobody.
	if s.running < allSlots && q.running < ownerSlots {
		s.start(q)
		return nil
	}
	if n := q.waiters.Len(); n >= maxOwnerWaiting || (n > 0 && s.waiting >= maxWaiting) {
		return ErrFull
	}
	return s.await(ctx, q)
}

// await queues a scan until it has a slot. The caller holds mu, which await releases while it waits.
func (s *Slots) await(ctx context.Context, q *queue) (err error) {
	granted := make(chan struct{})
	waiter := q.waiters.PushBack(granted)
	s.waiting++
	if q.place == nil {
		q.place = s.rotation.PushBack(q)
	}

	s.mu.Unlock()
	select {
	case <-granted:
	case <-ctx.Done():
		err = ctx.Err()
	case <-s.closed:
		err = ErrClosed
	}
	s.mu.Lock()
	if err == nil {
		return nil
	}

	select {
	case <-granted: // The slot has arrived at the same time, and would be lost for ever.
		s.finish(q)
	default:
		s.dequeue(q, waiter)
		s.dropIfEmpty(q)
	}
	return err
}

// Release ends a scan of the owner, and passes its slot on.
func (s *Slots) Release(owner string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.finish(s.queues[owner])
}

// Waiting returns how many scans wait for a slot.
func (s *Slots) Waiting() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.waiting
}

// Close rejects all waiting and future scans, and waits for the running ones. Call Close once.
func (s *Slots) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	close(s.closed)
	for s.running > 0 {
		s.idle.Wait()
	}
}

func (s *Slots) isClosed() bool {
	select {
	case <-s.closed:
		return true
	default:
		return false
	}
}

func (s *Slots) start(q *queue) {
	q.running++
	s.running++
}

// finish frees a slot of a queue, and gives the slot to the scan that is next.
func (s *Slots) finish(q *queue) {
	q.running--
	s.running--
	s.dropIfEmpty(q)

	if next := s.next(); next != nil && !s.isClosed() {
		first := next.waiters.Front()
		s.rotation.MoveToBack(next.place)
		s.dequeue(next, first)
		s.start(next)
		close(first.Value.(chan struct{}))
	}
	if s.running == 0 {
		s.idle.Broadcast()
	}
}

// next returns the queue that gets a free slot, or nil.
func (s *Slots) next() *queue {
	// In a rotation with thousands of tenants, repair and backups would time out before they got a slot.
	if q := s.queues[Background]; q != nil && q.running == 0 && q.place != nil {
		return q
	}

	var best *queue
	for e := s.rotation.Front(); e != nil; e = e.Next() {
		q := e.Value.(*queue)
		if q.running == 0 {
			return q // At most allSlots queues have a running scan, so the search is short.
		}
		if q.running < ownerSlots && (best == nil || q.running < best.running) {
			best = q
		}
	}
	return best
}

func (s *Slots) dequeue(q *queue, waiter *list.Element) {
	q.waiters.Remove(waiter)
	s.waiting--
	if q.waiters.Len() == 0 {
		s.rotation.Remove(q.place)
		q.place = nil
	}
}

func (s *Slots) dropIfEmpty(q *queue) {
	if q.running == 0 && q.waiters.Len() == 0 {
		delete(s.queues, q.owner)
	}
}
