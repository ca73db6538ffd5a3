package protocol

import (
	"time"

	"github.com/pairdb/coordinator/coord"
)

// noRecord is the state of the zero record, which the idempotency store returns if it has none.
const noRecord coord.RecordState = 0

// A request whose idempotency record belongs to another attempt looks at the record again after recordPollMin, and
// then after pauses that double up to recordPollMax.
const (
	recordPollMin = 5 * time.Millisecond
	recordPollMax = 100 * time.Millisecond
)

// recordPoll times the reads of an idempotency record that another attempt of the same request holds.
type recordPoll struct {
	at    Instant       // at is when the record is read next, or Never.
	pause time.Duration // pause is the length of the last pause, or 0.
}

// schedule sets the time of the next read.
func (p *recordPoll) schedule(now Instant) {
	p.pause = min(max(2*p.pause, recordPollMin), recordPollMax)
	p.at = now.Add(p.pause)
}
