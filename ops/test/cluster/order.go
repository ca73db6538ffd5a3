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
type sequence struct{ last atomic.Pointer[place] }

// place is where a message stands in a sequence. The nil place is that of a message which needs no order.
type place struct {
	sent      time.Time
	previous  <-chan struct{} // previous is closed when the instant's message before, if any, is delivered.
	delivered chan struct{}
}

// next returns the place of a request or a response that is sent now.
func (s *sequence) next(kind coord.CallKind) *place {
	if kind == coord.CallHead || kind == coord.CallHeadKeys || kind == coord.CallRead {
		return nil
	}
	p := &place{sent: time.Now(), delivered: make(chan struct{})}
	before := s.last.Swap(p)
	if before != nil && before.sent.Equal(p.sent) {
		p.previous = before.delivered
	}
	return p
}

// deliver hands over a message that has arrived, after the one before.
func (p *place) deliver(handOver func()) {
	if p == nil {
		handOver()
		return
	}

	defer close(p.delivered)
	if p.previous != nil {
		select {
		case <-p.previous:
		case <-time.After(time.Nanosecond): // The instant is over, so the message before is late or lost.
		}
	}
	handOver()
}
