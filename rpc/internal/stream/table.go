package stream

import (
	"slices"
	"time"
)

// Table holds the calls of one stream that wait to be sent or wait for a response. The owner must guard the table
// with a lock. The zero value is empty.
//
// A call occupies a slot from Add until a Take method returns the call, which happens exactly once. A call's id is the
// slot's index and generation, so a late response never reaches the next call in the same slot. Slots are reused, so
// that a call allocates nothing.
type Table[C any] struct {
	slots  []slot[C]
	unused []uint32 // unused holds the indexes of slots without a call.
	queue  []uint64 // queue holds the ids of the calls to send, in order. Ids of calls that were removed are skipped.
	bytes  int
}

type slot[C any] struct {
	call       *C
	deadline   time.Time
	bytes      int
	generation uint32 // generation counts the calls that have used this table entry, so that each gets a different id.
	sent       bool
}

// Len returns the number of calls.
func (t *Table[C]) Len() int { return len(t.slots) - len(t.unused) }

// Bytes returns the size of all calls.
func (t *Table[C]) Bytes() int { return t.bytes }

// Sum returns the number and the size of the calls that match. Sum looks at every slot.
func (t *Table[C]) Sum(match func(*C) bool) (calls, bytes int) {
	for i := range t.slots {
		if s := &t.slots[i]; s.call != nil && match(s.call) {
			calls = calls + 1
			bytes = bytes + s.bytes
		}
	}
	return calls, bytes
}

// Queued reports whether calls may be waiting to be sent.
func (t *Table[C]) Queued() bool { return len(t.queue) > 0 }

// Add queues a call and returns the call's id. An urgent call goes to the front of the queue.
func (t *Table[C]) Add(call *C, deadline time.Time, bytes int, urgent bool) (id uint64) {
	var at uint32
	if n := len(t.unused); n > 0 {
		at = t.unused[n-1]
		t.unused = t.unused[:n-1]
	} else {
		at = uint32(len(t.slots))
		t.slots = append(t.slots, slot[C]{})
	}
	s := &t.slots[at]
	*s = slot[C]{call: call, deadline: deadline, bytes: bytes, generation: s.generation + 1}
	t.bytes += bytes
	id = uint64(s.generation)<<32 | uint64(at)
	if urgent {
		t.queue = slices.Insert(t.queue, 0, id)
	} else {
		t.queue = append(t.queue, id)
	}
	return id
}

// Gather passes the oldest queued calls to add, as many as fit into one message, and marks each call as sent. left is
// the time until the call's deadline. If add returns false, that call and all later calls stay queued. A call whose
// deadline has passed is never sent, and waits for TakeExpired.
func (t *Table[C]) Gather(now time.Time, add func(id uint64, call *C, left time.Duration) bool) {
	calls := 0
	bytes := 0
	used := 0
	for _, id := range t.queue {
		if s := t.find(id); s != nil {
			if left := s.deadline.Sub(now); left > 0 {
				full := calls > 0 && (bytes+s.bytes > BatchBytes || calls == BatchOperations)
				if full || !add(id, s.call, left) {
					break
				}
				s.sent = true
				calls = calls + 1
				bytes = bytes + s.bytes
			}
		}
		used++
	}
	t.queue = append(t.queue[:0], t.queue[used:]...)
}

// Take removes and returns a call. The result is nil if the call was already removed.
func (t *Table[C]) Take(id uint64) (call *C, sent bool) {
	s := t.find(id)
	if s == nil {
		return nil, false
	}
	return t.take(uint32(id)), s.sent
}

// TakeSent removes and returns the call that a response is for. The result is nil if no sent call has this id.
func (t *Table[C]) TakeSent(id uint64) *C {
	if s := t.find(id); s == nil || !s.sent {
		return nil
	}
	return t.take(uint32(id))
}

// TakeExpired removes the calls whose deadline has passed.
// A periodic TakeExpired is cheaper than a timer for each call.
func (t *Table[C]) TakeExpired(now time.Time) (sent, unsent []*C) {
	return t.takeIf(func(s *slot[C]) bool { return !now.Before(s.deadline) })
}

// TakeIf removes the calls that match.
func (t *Table[C]) TakeIf(match func(call *C, sent bool) bool) (sent, unsent []*C) {
	return t.takeIf(func(s *slot[C]) bool { return match(s.call, s.sent) })
}

// TakeAll removes all calls.
func (t *Table[C]) TakeAll() (sent, unsent []*C) {
	return t.takeIf(func(*slot[C]) bool { return true })
}

func (t *Table[C]) takeIf(match func(*slot[C]) bool) (sent, unsent []*C) {
	for at := range t.slots {
		switch s := &t.slots[at]; {
		case s.call == nil || !match(s):
		case s.sent:
			sent = append(sent, t.take(uint32(at)))
		default:
			unsent = append(unsent, t.take(uint32(at)))
		}
	}
	// The ids of removed calls are dropped here, because the queue would otherwise grow while nothing is sent.
	t.queue = slices.DeleteFunc(t.queue, func(id uint64) bool { return t.find(id) == nil })
	return sent, unsent
}

// find returns the table entry of a call, or nil if the call was removed.
func (t *Table[C]) find(id uint64) *slot[C] {
	at := uint32(id)
	if uint64(at) >= uint64(len(t.slots)) {
		return nil
	}
	if s := &t.slots[at]; s.call != nil && s.generation == uint32(id>>32) {
		return s
	}
	return nil
}

func (t *Table[C]) take(at uint32) *C {
	s := &t.slots[at]
	call := s.call
	s.call = nil
	t.bytes -= s.bytes
	t.unused = append(t.unused, at)
	return call
}
