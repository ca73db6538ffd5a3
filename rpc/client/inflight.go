package client

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/internal/codec"
	"github.com/pairdb/coordinator/rpc/internal/stream"
)

// expiryInterval is the time between two checks for overdue calls.
const expiryInterval = 20 * time.Millisecond

// inFlight holds the calls of one connection that are queued or wait for a response. Whoever takes a call from
// the table finishes the call: the receiver of the response, the expiry timer, the caller, or the end of the stream.
type inFlight struct {
	down atomic.Pointer[Error] // down is the error of the last stream, and nil once a new stream is open.

	avoidance avoidance

	// encoding is held while the values of calls are encoded. A goroutine that removes a sent call from inFlight must
	// call awaitEncoding before finishing the call, because the application may then change the value.
	encoding sync.Mutex

	mu       sync.Mutex
	table    stream.Table[call]
	sending  bool // sending is set if the sending goroutine will check the queue again without a wake-up.
	expiring bool // expiring is set while the timer for the next check for overdue calls is armed.
	closed   bool
	timer    *time.Timer
}

func (f *inFlight) init(m *monitor) {
	f.avoidance.monitor = m
	f.timer = time.AfterFunc(math.MaxInt64, f.expire)
	f.timer.Stop()
}

// add queues a call. The result named first is true if the caller must wake the goroutine that sends the calls.
func (f *inFlight) add(call *call) (id uint64, first bool, err *Error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed {
		return 0, false, closed(call.mutates(), false)
	}
	if down := f.down.Load(); down != nil {
		return 0, false, down.unsentBy(call)
	}
	call.sentOn = nil
	id = f.table.Add(call, call.due, len(call.key)+len(call.value), false)
	if !f.expiring {
		f.expiring = true
		f.timer.Reset(expiryInterval)
	}
	first = !f.sending
	f.sending = true
	return id, first, nil
}

// withdraw removes a call from the calls in flight. The result mine is false if another goroutine did so first.
func (f *inFlight) withdraw(id uint64) (sent, mine bool) {
	f.mu.Lock()
	call, sent := f.table.Take(id)
	f.mu.Unlock()
	if sent {
		f.awaitEncoding()
	}
	return sent, call != nil
}

// awaitEncoding waits for a message that is being encoded, which may still use the values of calls just removed.
func (f *inFlight) awaitEncoding() {
	f.encoding.Lock()
	defer f.encoding.Unlock()
}

// pending reports whether there is something to send.
func (f *inFlight) pending() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.sending = f.table.Queued()
	return f.sending
}

// abandon fails the calls that were sent on p, or the queued calls if p is nil. The function why supplies each error.
func (f *inFlight) abandon(p *pipeline, why func(*call) *Error) {
	f.mu.Lock()
	sent, unsent := f.table.TakeIf(func(c *call, _ bool) bool { return c.sentOn == p })
	f.mu.Unlock()
	for _, call := range append(sent, unsent...) {
		call.finish(why(call))
	}
}

// encode encodes the oldest queued calls that stream p still has room for, and reports whether there are any.
func (f *inFlight) encode(p *pipeline, m *outgoing, to *codec.Encoded) (some bool, err error) {
	f.encoding.Lock()
	defer f.encoding.Unlock()
	some = f.gather(p, m)
	if some {
		err = to.Encode(&m.message)
		m.clear()
	}
	return some, err
}

// gather fills m with the oldest queued calls that stream p still has room for, and reports whether there are any.
func (f *inFlight) gather(p *pipeline, m *outgoing) bool {
	now := time.Now()
	p.spent = p.spent || p.aged(now)
	f.mu.Lock()
	defer f.mu.Unlock()

	f.table.Gather(now, func(id uint64, c *call, left time.Duration) bool {
		if !p.admit(c) {
			return false
		}
		c.sentOn = p
		m.add(id, c, left)
		return true
	})
	f.sending = m.len() > 0
	return m.len() > 0
}

// takeCalls appends the call of each response to calls, and nil if the call is finished already.
func (f *inFlight) takeCalls(response *coordinatorpb.PipelineResponse, calls []*call) []*call {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, a := range response.Answers {
		calls = append(calls, f.table.TakeSent(a.Id))
	}
	return calls
}

// expire fails the overdue calls, and the calls that should give up on a coordinator that is silent or has no quorum.
func (f *inFlight) expire() {
	now := time.Now()
	f.mu.Lock()
	late, never := f.table.TakeExpired(now)
	var leaving, unsent []*call
	if f.avoidance.monitor.enabled.Load() {
		leaving, unsent = f.table.TakeIf(func(c *call, sent bool) bool {
			retry := safeRetry
			if sent {
				retry = c.retrySafety()
			}
			return f.avoidance.leaves(c.probe(), c.began, now, retry)
		})
	}
	f.expiring = !f.closed && f.table.Len() > 0
	if f.expiring {
		f.timer.Reset(expiryInterval)
	}
	f.mu.Unlock()
	for _, call := range never {
		call.finish(timedOut(call.mutates(), false, context.DeadlineExceeded))
	}
	for _, call := range unsent {
		call.finish(avoidedError(call.mutates(), false))
	}
	if len(late)+len(leaving) > 0 {
		f.awaitEncoding()
	}
	for _, call := range leaving {
		call.finish(avoidedError(call.mutates(), true))
	}
	for _, call := range late {
		call.finish(timedOut(call.mutates(), true, context.DeadlineExceeded))
	}
}

// end fails all calls in flight, and rejects further calls.
func (f *inFlight) end() {
	f.mu.Lock()
	f.closed = true
	sent, unsent := f.table.TakeAll()
	f.mu.Unlock()
	f.timer.Stop()
	for _, call := range append(sent, unsent...) {
		call.finish(closed(call.mutates(), call.sentOn != nil))
	}
}
