package pebble

import (
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pairdb/coordinator/backends/pebble/internal/scanslots"
	"github.com/pairdb/coordinator/coord"
)

// pendingCalls holds the calls that a node has accepted and not finished yet.
type pendingCalls struct {
	writes, reads *queue
	parses        *queue      // parses has the writes that wait for a parser (see parseAheadBytes).
	inFlight      []*inFlight // inFlight has the calls in progress of the committer and of the readers.
	scans         *scanslots.Slots
}

// close finishes all waiting and future calls with an error. Calls in flight continue.
func (p *pendingCalls) close(err error) {
	p.writes.close(err)
	p.reads.close(err)
	p.parses.close(err)
}

// expire finishes the calls whose deadline has passed.
func (p *pendingCalls) expire(now time.Time) {
	late := p.writes.expire(now, nil)
	late = p.reads.expire(now, late)
	late = p.parses.expire(now, late)
	for _, call := range late {
		if call.Kind == coord.CallReleaseKeys {
			call.Finish(errOverdue) // The queue has kept a copy.
		} else {
			call.Finish(errLate)
		}
	}

	// A call in progress may still take effect, so its error must not say that it was rejected.
	for _, f := range p.inFlight {
		f.finish(errOverdue, func(call *coord.Call) bool { return expired(call, now) })
	}
}

// inFlight holds the calls that a goroutine is working on, so that another goroutine can finish the calls
// while the disk hangs. Only the goroutine that takes a call first may finish the call.
type inFlight struct {
	mu    sync.Mutex
	calls []*coord.Call // An element becomes nil once a goroutine has taken that call to finish it.
}

func (f *inFlight) set(calls []*coord.Call) {
	f.mu.Lock()
	f.calls = calls
	f.mu.Unlock()
}

func (f *inFlight) put(i int, call *coord.Call) {
	f.mu.Lock()
	f.calls[i] = call
	f.mu.Unlock()
}

// take returns call i for the caller to finish, or nil if another goroutine has taken it.
func (f *inFlight) take(i int) *coord.Call {
	f.mu.Lock()
	defer f.mu.Unlock()
	call := f.calls[i]
	f.calls[i] = nil
	return call
}

// finish takes the matching calls and finishes each with an error.
func (f *inFlight) finish(err error, match func(*coord.Call) bool) {
	f.mu.Lock()
	var taken []*coord.Call
	for i, call := range f.calls {
		if call != nil && match(call) {
			taken = append(taken, call)
			f.calls[i] = nil
		}
	}
	f.mu.Unlock()
	for _, call := range taken {
		call.Finish(err)
	}
}

// hasRound reports whether a call is the prepare or accept of a multi-key round.
func hasRound(c *coord.Call) bool {
	return c.Kind == coord.CallPrepareKeys || c.Kind == coord.CallAcceptKeys
}

// keysOf returns the number of a call's keys. Only a malformed round has none.
func keysOf(c *coord.Call) int {
	switch {
	case !hasRound(c):
		return 1
	case c.Round == nil:
		return 0
	}
	return len(c.Round.Keys)
}

// positionOf returns a call's key number i.
func positionOf(c *coord.Call, i int) coord.Position {
	if hasRound(c) {
		k := &c.Round.Keys[i]
		return coord.Position{Token: k.Token, Keyspace: c.Keyspace, Key: k.Key}
	}
	return coord.Position{Token: c.Token, Keyspace: c.Keyspace, Key: c.Key}
}

// callOverhead is the memory of a waiting call, or of a key of its round, without the strings and the value, in bytes.
const callOverhead = 512

func callBytes(c *coord.Call) int64 {
	bytes := int64(callOverhead + len(c.Keyspace) + len(c.Key) + len(c.Version.Value))
	if c.Round != nil {
		for i := range c.Round.Keys {
			k := &c.Round.Keys[i]
			bytes += int64(callOverhead + len(k.Key) + len(k.Version.Value))
		}
	}
	return bytes
}

// queue holds waiting calls in order of arrival, limited in number and bytes. The last call may exceed maxBytes.
// Calls with values up to coord.ShortValueBytes may use a quarter more, so that one large value does not block them.
type queue struct {
	maxCalls int
	maxBytes int64

	mu     sync.Mutex
	wake   sync.Cond // wake is signalled when a call arrives or the queue is closed.
	closed error     // closed is nil while the queue is open.
	queueContent
}

// queueContent is what waits in a queue.
type queueContent struct {
	calls      []*coord.Call
	head       int // head is the index of the first call that has not been taken.
	bytes      int64
	shortBytes int64 // shortBytes is the part of bytes from calls whose values have at most coord.ShortValueBytes.
}

func newQueue(maxCalls int, maxBytes int64) *queue {
	q := &queue{maxCalls: maxCalls, maxBytes: maxBytes}
	q.wake.L = &q.mu
	return q
}

// push appends a call. A queue that is not full accepts a call of any size, so that large calls do not starve.
func (q *queue) push(c *coord.Call) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed != nil {
		return q.closed
	}

	hasSlot := len(q.calls)-q.head < q.maxCalls
	// Short calls have an allowance of their own, so that one large value does not block them.
	hasBytes := q.bytes < q.maxBytes || (isShort(c) && q.shortBytes < q.maxBytes/4)
	if !hasSlot || !hasBytes {
		return errQueueFull
	}

	q.calls = append(q.calls, c)
	q.count(c, 1)
	q.wake.Signal()
	return nil
}

// submit appends a call, or finishes the call with the error of push.
func (q *queue) submit(c *coord.Call) {
	if err := q.push(c); err != nil {
		c.Finish(err)
	}
}

func isShort(c *coord.Call) bool {
	recovers := c.Round != nil && c.Round.Recovers
	return len(c.Version.Value) <= coord.ShortValueBytes && !recovers
}

// count adds a call's size to the queue's totals, or subtracts the size if sign is -1. The caller holds q.mu.
func (q *queue) count(c *coord.Call, sign int64) {
	bytes := sign * callBytes(c)
	q.bytes += bytes
	if isShort(c) {
		q.shortBytes += bytes
	}
}

// take waits for calls and moves the oldest calls to dst, up to maxCalls and maxBytes. The first call may exceed
// maxBytes. take moves nothing once the queue is closed.
func (q *queue) take(dst []*coord.Call, maxCalls int, maxBytes int64) []*coord.Call {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.calls) == q.head && q.closed == nil {
		q.wake.Wait()
	}

	var bytes int64
	for len(dst) < maxCalls && q.head < len(q.calls) {
		c := q.calls[q.head]
		bytes += callBytes(c)
		if len(dst) > 0 && bytes > maxBytes { // A first call above the limit would otherwise wait for ever.
			break
		}
		q.count(c, -1)
		q.calls[q.head] = nil
		q.head++
		dst = append(dst, c)
	}

	// The rest moves to the front only when half the slice is unused, so the amortised cost of a call is constant.
	if q.head > len(q.calls)/2 {
		q.calls = slices.Delete(q.calls, 0, q.head)
		q.head = 0
	}
	return dst
}

// expire moves the calls whose deadline has passed to dst. A copy takes the place of a multi-key release, because
// the promise must end even if the disk is slow.
func (q *queue) expire(now time.Time, dst []*coord.Call) []*coord.Call {
	q.mu.Lock()
	defer q.mu.Unlock()
	kept := q.calls[:q.head]
	for _, c := range q.calls[q.head:] {
		if !expired(c, now) {
			kept = append(kept, c)
			continue
		}
		q.count(c, -1)
		dst = append(dst, c)
		if c.Kind == coord.CallReleaseKeys {
			release := unattended(c)
			q.count(release, 1)
			kept = append(kept, release)
		}
	}
	clear(q.calls[len(kept):])
	q.calls = kept
	return dst
}

// unattended returns a copy of a release that has no deadline, and whose response nobody awaits.
func unattended(c *coord.Call) *coord.Call {
	writer := coord.Writer{ID: strings.Clone(c.Version.Writer.ID), Incarnation: c.Version.Writer.Incarnation}
	return &coord.Call{
		Kind: c.Kind, Intent: c.Intent, Token: c.Token, Keyspace: strings.Clone(c.Keyspace), Key: strings.Clone(c.Key),
		Version: coord.Version{Head: coord.Head{Timestamp: c.Version.Timestamp, Writer: writer}}, Caller: nobody{},
	}
}

type nobody struct{}

// Done implements coord.Caller.
func (nobody) Done(*coord.Call) {}

// close finishes all waiting and future calls with an error.
func (q *queue) close(err error) {
	q.mu.Lock()
	left := q.calls[q.head:]
	q.closed = err
	q.queueContent = queueContent{}
	q.wake.Broadcast()
	q.mu.Unlock()
	for _, call := range left {
		call.Finish(err)
	}
}

// length returns the number and the total size of the waiting calls.
func (q *queue) length() (calls int, bytes int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.calls) - q.head, q.bytes
}

func expired(c *coord.Call, now time.Time) bool {
	return !c.Deadline.IsZero() && now.After(c.Deadline)
}
