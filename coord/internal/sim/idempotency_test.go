package sim

import (
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// simIdempotency is a simulated idempotency store. Callers simulate the messages to
// and from it.
type simIdempotency struct {
	world   *world
	records map[coord.IdempotentRequest]simRecord
	ttl     time.Duration
	// onNodes makes the store keep no reservations, like receipt.Store. A late assignment may then create a record.
	onNodes bool
}

type simRecord struct {
	coord.IdempotencyRecord
	ends protocol.Instant
}

// recordStep is a step as it is sent to the store. It contains copies of all
// arguments, because the write may have changed when the step arrives.
type recordStep struct {
	step        protocol.StoreStep
	fingerprint coord.Fingerprint
	attempt     coord.AttemptID
	version     coord.Head
	level       coord.Level
	response    []byte
	blind       bool
}

func (s *simIdempotency) get(k coord.IdempotentRequest) coord.IdempotencyRecord {
	c, ok := s.records[k]
	if !ok || s.world.now >= c.ends {
		return coord.IdempotencyRecord{}
	}
	return c.IdempotencyRecord
}

func (s *simIdempotency) take(
	step protocol.StoreStep, k coord.IdempotentRequest, w *protocol.Write, lease time.Duration,
) coord.IdempotencyRecord {
	a := w.RecordArguments()
	return s.apply(&recordStep{step, a.Fingerprint, a.Attempt, a.Version, a.Level, a.Response, a.Blind}, k, lease)
}

func (s *simIdempotency) apply(m *recordStep, k coord.IdempotentRequest, lease time.Duration) coord.IdempotencyRecord {
	c := s.get(k)
	switch m.step {
	case protocol.StepReserve:
		if c.State == 0 || (s.onNodes && m.blind) {
			c = coord.IdempotencyRecord{State: coord.RecordReserved, Fingerprint: m.fingerprint, Attempt: m.attempt}
			if !s.onNodes {
				s.records[k] = simRecord{c, s.world.now.Add(lease)}
			}
		}
	case protocol.StepAssignVersion:
		if c.State == 0 && s.onNodes {
			c = coord.IdempotencyRecord{State: coord.RecordReserved, Fingerprint: m.fingerprint, Attempt: m.attempt}
		}
		if c.State == coord.RecordReserved && c.Attempt == m.attempt {
			c.State = coord.RecordAssigned
			c.Version = m.version
			c.Response = m.response
			s.records[k] = simRecord{c, s.world.now.Add(s.ttl)}
		}
	case protocol.StepComplete:
		if s.onNodes && m.level == coord.Quorum && !m.version.Conditional() {
			break
		}
		if c.State >= coord.RecordAssigned && c.Version.Compare(&m.version) == 0 &&
			(c.State == coord.RecordAssigned || c.Level < m.level) {
			c.State = coord.RecordDone
			c.Level = m.level
			s.records[k] = simRecord{c, s.records[k].ends}
		}
	case protocol.StepRetract:
		if c.State == coord.RecordAssigned && c.Attempt == m.attempt && c.Version.Compare(&m.version) == 0 {
			delete(s.records, k)
		}
	case protocol.StepRelease:
		if c.State == coord.RecordReserved && c.Attempt == m.attempt {
			delete(s.records, k)
		}
	}
	return c
}
