package kv

import (
	"math"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// alarms wake operations at given times, at most two alarmTicks late. One
// runtime timer serves all of them, because most operations end before they
// have to be woken. This is a timing wheel with one level (Varghese and Lauck,
// "Hashed and Hierarchical Timing Wheels", 1987): an operation is in the slot
// for its time. If that time is beyond the end of the wheel, the operation is
// woken at the end of the wheel and sets its alarm again.
//
// There is no lock. A slot is a list that many goroutines add to, and that one
// takes as a whole.
type alarms struct {
	now     func() protocol.Instant
	slots   [alarmSlots]atomic.Pointer[operation]
	waiting atomic.Int64 // operations in slots
	passed  atomic.Int64 // the latest tick whose slot is finished
	ticking atomic.Bool  // the timer is armed, or tick is running
	timer   *time.Timer
}

const (
	alarmTick  = 500 * time.Microsecond
	alarmSlots = 1024 // a power of two
)

// alarm is an operation's place in a slot. The operation stays there until its
// time, even if it has ended or was reused.
type alarm struct {
	next *operation
	due  atomic.Int64 // the tick of the slot; 0 if it is in none
}

func (a *alarms) init(now func() protocol.Instant) {
	a.now = now
	a.timer = time.AfterFunc(math.MaxInt64, a.tick)
	a.timer.Stop()
}

// set wakes an operation, whose lock is held, at the given time or earlier. It
// returns false if the operation's alarm is already set to a later time, or if
// the time has passed. The operation then needs a timer of its own.
func (a *alarms) set(o *operation, at protocol.Instant) bool {
	last := int64(a.now()) / int64(alarmTick)
	due := min(max(int64(at)/int64(alarmTick), last)+1, last+alarmSlots-1)
	if waits := o.alarm.due.Load(); waits != 0 {
		return waits <= due
	}
	o.alarm.due.Store(due)
	slot := &a.slots[due%alarmSlots]
	for {
		first := slot.Load()
		o.alarm.next = first
		if slot.CompareAndSwap(first, o) {
			break
		}
	}
	a.waiting.Add(1)
	a.run()
	return a.passed.Load() < due
}

// run arms the timer unless it is armed.
func (a *alarms) run() {
	if !a.ticking.Load() && a.ticking.CompareAndSwap(false, true) {
		a.timer.Reset(alarmTick)
	}
}

// tick wakes the operations whose time has come, and arms the timer again if
// others are waiting.
func (a *alarms) tick() {
	last := int64(a.now()) / int64(alarmTick)
	// After adding to a slot, set reads passed. So either set notices that it
	// was too late, or the operation is found here.
	from := max(a.passed.Swap(last), last-alarmSlots) + 1
	for due := from; due <= last; due++ {
		o := a.slots[due%alarmSlots].Swap(nil)
		for o != nil {
			next := o.alarm.next
			o.alarm.next = nil
			o.alarm.due.Store(0) // it can be set again from here on
			a.waiting.Add(-1)
			o.wake()
			o = next
		}
	}
	if a.waiting.Load() > 0 {
		a.timer.Reset(alarmTick)
		return
	}
	a.ticking.Store(false)
	if a.waiting.Load() > 0 {
		a.run() // an operation was added in the meantime
	}
}
