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

// sweepInterval is how often calls without a response in time are looked for. This is
// cheaper than a timer for each call.
const sweepInterval = 20 * time.Millisecond

// inFlight contains the calls that one connection has to send or that wait for a response. A
// call occupies a slot from add until it is finished: by its response, by the sweep after its
// deadline, by its caller, or by the end of the stream.
type inFlight struct {
	down atomic.Pointer[Error] // why the last stream failed, until there is another one

	// encoding is held while the values of calls are encoded. A call that is taken
	// from its slot while it is being sent must wait for it (awaitEncoding), because
	// its caller may then change the value.
	encoding sync.Mutex

	mu       sync.Mutex
	slots    []slot
	unused   []uint32
	queue    []ticket // calls to send, oldest first; finished ones are skipped
	sending  bool     // the queue will be looked at again
	sweeping bool
	closed   bool
	timer    *time.Timer
}

// ticket identifies a call in flight by its slot and by how many calls the slot has
// held. A late response therefore never reaches another call.
type ticket struct{ at, generation uint32 }

func (t ticket) id() uint64 { return uint64(t.generation)<<32 | uint64(t.at) }

func ticketOf(id uint64) ticket { return ticket{uint32(id), uint32(id >> 32)} }

type slot struct {
	call       *call
	generation uint32
	sent       bool
}

func (f *inFlight) init() {
	f.timer = time.AfterFunc(math.MaxInt64, f.sweep)
	f.timer.Stop()
}

// add queues a call. First reports whether the queue would otherwise not be looked at.
func (f *inFlight) add(call *call) (t ticket, first bool, err *Error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed {
		return t, false, closed(call.mutates(), false)
	}
	if down := f.down.Load(); down != nil {
		return t, false, down.unsentBy(call)
	}
	var at uint32
	if n := len(f.unused); n > 0 {
		at, f.unused = f.unused[n-1], f.unused[:n-1]
	} else {
		at = uint32(len(f.slots))
		f.slots = append(f.slots, slot{})
	}
	s := &f.slots[at]
	s.call, s.sent = call, false
	s.generation++
	t = ticket{at, s.generation}
	f.queue = append(f.queue, t)
	if !f.sweeping {
		f.sweeping = true
		f.timer.Reset(sweepInterval)
	}
	first = !f.sending
	f.sending = true
	return t, first, nil
}

// find returns the slot of a call, and nil if the call is finished. The caller holds mu.
func (f *inFlight) find(t ticket) *slot {
	if uint64(t.at) >= uint64(len(f.slots)) {
		return nil
	}
	if s := &f.slots[t.at]; s.call != nil && s.generation == t.generation {
		return s
	}
	return nil
}

// take empties a slot and returns its call. The caller holds mu and must finish the
// call.
func (f *inFlight) take(at uint32) *call {
	s := &f.slots[at]
	call := s.call
	s.call = nil
	f.unused = append(f.unused, at)
	return call
}

// withdraw takes a call from its slot. Mine is false if the call is finished already.
func (f *inFlight) withdraw(t ticket) (sent, mine bool) {
	f.mu.Lock()
	if s := f.find(t); s != nil {
		sent, mine = s.sent, true
		f.take(t.at)
	}
	f.mu.Unlock()
	if sent {
		f.awaitEncoding()
	}
	return sent, mine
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
	f.sending = len(f.queue) > 0
	return f.sending
}

// abandon finishes all calls in flight. Why returns the error of a call.
func (f *inFlight) abandon(why func(c *call, sent bool) *Error) {
	type left struct {
		call *call
		sent bool
	}
	f.mu.Lock()
	var all []left
	for at := range f.slots {
		if f.slots[at].call != nil {
			sent := f.slots[at].sent
			all = append(all, left{f.take(uint32(at)), sent})
		}
	}
	f.queue = f.queue[:0]
	f.sending = false
	f.mu.Unlock()
	for _, a := range all {
		a.call.finish(why(a.call, a.sent))
	}
}

// encode encodes the oldest queued calls, and reports whether there are any.
func (f *inFlight) encode(m *outgoing, to *codec.Encoded) (some bool, err error) {
	f.encoding.Lock()
	defer f.encoding.Unlock()
	if some = f.gather(m); some {
		err = to.Encode(&m.message)
		m.clear()
	}
	return some, err
}

// gather fills m with the oldest queued calls, and reports whether there are any.
func (f *inFlight) gather(m *outgoing) bool {
	now := time.Now()
	f.mu.Lock()
	defer f.mu.Unlock()
	size, used := 0, 0
	for _, t := range f.queue {
		if s := f.find(t); s != nil {
			// A call past its deadline stays in its slot until the next sweep.
			if left := s.call.due.Sub(now); left > 0 {
				cost := len(s.call.key) + len(s.call.value)
				if m.len() > 0 && (size+cost > stream.BatchBytes || m.len() == stream.BatchOperations) {
					break
				}
				m.add(t.id(), s.call, left)
				s.sent = true
				size += cost
			}
		}
		used++
	}
	f.queue = append(f.queue[:0], f.queue[used:]...)
	f.sending = m.len() > 0
	return m.len() > 0
}

// takeCalls appends the call of each response to calls, and nil if the call is finished already.
func (f *inFlight) takeCalls(response *coordinatorpb.PipelineResponse, calls []*call) []*call {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, a := range response.Answers {
		var call *call
		t := ticketOf(a.Id)
		if s := f.find(t); s != nil && s.sent {
			call = f.take(t.at)
		}
		calls = append(calls, call)
	}
	return calls
}

// sweep finishes calls past their deadline.
func (f *inFlight) sweep() {
	now := time.Now()
	var late, never []*call
	f.mu.Lock()
	for at := range f.slots {
		s := &f.slots[at]
		if s.call == nil || now.Before(s.call.due) {
			continue
		}
		if s.sent {
			late = append(late, f.take(uint32(at)))
		} else {
			never = append(never, f.take(uint32(at)))
		}
	}
	if len(never) > 0 {
		f.compact()
	}
	f.sweeping = !f.closed && len(f.unused) < len(f.slots)
	if f.sweeping {
		f.timer.Reset(sweepInterval)
	}
	f.mu.Unlock()
	for _, call := range never {
		call.finish(timedOut(call.mutates(), false, context.DeadlineExceeded))
	}
	if len(late) > 0 {
		f.awaitEncoding()
	}
	for _, call := range late {
		call.finish(timedOut(call.mutates(), true, context.DeadlineExceeded))
	}
}

// compact removes finished calls from the queue, which would otherwise grow while
// nothing is sent. The caller holds mu.
func (f *inFlight) compact() {
	kept := f.queue[:0]
	for _, t := range f.queue {
		if f.find(t) != nil {
			kept = append(kept, t)
		}
	}
	f.queue = kept
}

// end finishes all calls in flight, and rejects further ones.
func (f *inFlight) end() {
	f.mu.Lock()
	f.closed = true
	f.mu.Unlock()
	f.timer.Stop()
	f.abandon(func(c *call, sent bool) *Error { return closed(c.mutates(), sent) })
}
