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

// expiryInterval is the time between two checks for calls past their deadline.
const expiryInterval = 20 * time.Millisecond

// inFlight contains the calls that one connection has to send or that wait for a response. A
// call is finished by whoever takes it from the table: its response, the expiry timer, its
// caller, or the end of the stream.
type inFlight struct {
	down atomic.Pointer[Error] // why the last stream failed, until there is another one

	standing standing

	// encoding is held while the values of calls are encoded. A call that is taken
	// from the table while it is being sent must wait for it (awaitEncoding), because
	// its caller may then change the value.
	encoding sync.Mutex

	mu       sync.Mutex
	table    stream.Table[call]
	sending  bool // the queue will be looked at again
	expiring bool // the timer is armed
	closed   bool
	timer    *time.Timer
}

func (f *inFlight) init(m *monitor) {
	f.standing.monitor = m
	f.timer = time.AfterFunc(math.MaxInt64, f.expire)
	f.timer.Stop()
}

// add queues a call. First reports whether the queue would otherwise not be looked at.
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

// withdraw takes a call from the table. Mine is false if the call is finished already.
func (f *inFlight) withdraw(id uint64) (sent, mine bool) {
	f.mu.Lock()
	call, sent := f.table.Take(id)
	f.mu.Unlock()
	if sent {
		f.awaitEncoding()
	}
	return sent, call != nil
}

// awaitEncoding waits until the values of calls that were taken are no longer used.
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

// abandon finishes the calls that were sent on p or, if p is nil, those that are queued. Why
// returns the error of a call.
func (f *inFlight) abandon(p *pipeline, why func(*call) *Error) {
	f.mu.Lock()
	sent, unsent := f.table.TakeIf(func(c *call, _ bool) bool { return c.sentOn == p })
	f.mu.Unlock()
	for _, call := range append(sent, unsent...) {
		call.finish(why(call))
	}
}

// encode encodes the oldest queued calls that fit into p, and reports whether there are any.
func (f *inFlight) encode(p *pipeline, m *outgoing, to *codec.Encoded) (some bool, err error) {
	f.encoding.Lock()
	defer f.encoding.Unlock()
	if some = f.gather(p, m); some {
		err = to.Encode(&m.message)
		m.clear()
	}
	return some, err
}

// gather fills m with the oldest queued calls that fit into p, and reports whether there are any.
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

// expire finishes calls past their deadline, and those that leave an avoided coordinator.
func (f *inFlight) expire() {
	now := time.Now()
	f.mu.Lock()
	late, never := f.table.TakeExpired(now)
	var leaving, unsent []*call
	if f.standing.monitor.enabled.Load() {
		leaving, unsent = f.table.TakeIf(func(c *call, sent bool) bool {
			return f.standing.leaves(c.probe(), c.began, now, !sent || c.movable())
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
		call.finish(left(call.mutates(), false))
	}
	if len(late)+len(leaving) > 0 {
		f.awaitEncoding()
	}
	for _, call := range leaving {
		call.finish(left(call.mutates(), true))
	}
	for _, call := range late {
		call.finish(timedOut(call.mutates(), true, context.DeadlineExceeded))
	}
}

// end finishes all calls in flight, and rejects further ones.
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
