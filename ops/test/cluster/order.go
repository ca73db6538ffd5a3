package cluster

import (
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// sequence keeps the messages of writes and rounds, in one direction of a link, in the order of a real connection if
// they are sent at the same instant. Otherwise the scheduler would choose their order, and a network without faults
// could swap a prepare with its release, but not their responses. That leaves a promise which only a recovery ends.
//
// A message that is slower than a later one is still overtaken. The zero value is ready for concurrent use.
type sequence struct{ last atomic.Pointer[turn] }

// turn is the place of a message in a sequence. The nil turn is that of a message which needs no order.
type turn struct {
	sent      time.Time
	previous  <-chan struct{} // previous is closed when the instant's message before, if any, is delivered.
	delivered chan struct{}
}

// next returns the turn of a request or a response that is sent now.
func (s *sequence) next(kind coord.CallKind) *turn {
	if kind == coord.CallHead || kind == coord.CallRead {
		return nil
	}
	t := &turn{sent: time.Now(), delivered: make(chan struct{})}
	before := s.last.Swap(t)
	if before != nil && before.sent.Equal(t.sent) {
		t.previous = before.delivered
	}
	return t
}

// deliver hands over a message that has arrived, after the one before.
func (t *turn) deliver(handOver func()) {
	if t == nil {
		handOver()
		return
	}

	defer close(t.delivered)
	if t.previous != nil {
		select {
		case <-t.previous:
		case <-time.After(time.Nanosecond): // The instant is over, so the message before is late or lost.
		}
	}
	handOver()
}
