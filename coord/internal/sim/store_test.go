package sim

import (
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// reservationTime is how long a reservation lasts. The protocol is safe with any.
const reservationTime = 2 * time.Second

// simStep is one copy of a step on the idempotency store, on its way there or
// back.
type simStep struct {
	s       *sim
	attempt *simAttempt
	gen     uint32
	serial  int
	c       *simCoordinator
	process uint32
	key     *simKey
	number  uint32 // number of the step in its attempt
	copy    bool
	returns bool
	recordStep
	idempotentRequest coord.IdempotentRequest
	deadline          protocol.Instant
	record            coord.IdempotencyRecord
	err               error
}

// takeStep sends a step to the store.
func (a *simAttempt) takeStep(step protocol.StoreStep) {
	s := a.s
	args := a.machine.(protocol.Recorder).RecordArguments()
	a.step++
	m := &simStep{
		s: s, attempt: a, gen: a.gen, serial: a.serial, c: a.c, process: a.c.process, key: a.key, number: a.step,
		deadline: a.deadline,
		recordStep: recordStep{
			step, args.Fingerprint, args.Attempt, args.Version, args.Level, args.Response, args.Blind,
		}, idempotentRequest: a.idempotentRequest,
	}
	if step == protocol.StepReserve || step == protocol.StepAssignVersion || step == protocol.StepRetract {
		a.awaited = a.step
	}
	if s.strikes(faultStoreDuplicate) {
		late := *m
		late.copy = true
		delay := s.storeTransit()
		if s.chance(0.5) {
			delay = s.spread(100*time.Millisecond, time.Minute)
		}
		s.plan(s.now.Add(delay), &late)
	}
	if a.c.cutStore > s.now || s.strikes(faultStoreLoss) {
		m.lose()
		return
	}
	s.plan(s.now.Add(s.storeTransit()), m)
}

func (s *sim) storeTransit() time.Duration {
	if s.strikes(faultStoreDelay) {
		return s.spread(20*time.Millisecond, 5*time.Second)
	}
	return s.swarm.latency[0] + s.upTo(s.swarm.latency[1])
}

func (m *simStep) happen() {
	s := m.s
	if m.returns {
		m.c.stepped(m)
		return
	}
	switch {
	case s.storeDownUntil > s.now:
		m.err = errSimStoreFailed
		if s.chance(0.3) { // the step took effect before the store failed
			s.records.apply(&m.recordStep, m.idempotentRequest, reservationTime)
		}
	default:
		m.record = s.records.apply(&m.recordStep, m.idempotentRequest, reservationTime)
	}
	if s.traced(m.key) {
		s.note(m.key, "store: %s of attempt %d for %s: %s",
			stepNames[m.step], m.serial, m.idempotentRequest.IdempotencyKey, s.describeRecord(m))
	}
	m.returns = true
	if m.c.cutStore > s.now || s.strikes(faultStoreLoss) {
		m.lose()
		return
	}
	s.plan(s.now.Add(s.storeTransit()), m)
}

// lose makes the step fail at its caller.
func (m *simStep) lose() {
	if m.copy {
		return
	}
	m.returns = true
	m.err = errSimStoreLost
	at := max(m.deadline, m.s.now)
	if m.s.chance(0.5) {
		at = min(at, m.s.now.Add(m.s.spread(time.Millisecond, 100*time.Millisecond)))
	}
	m.s.plan(at, m)
}

// stepped processes the response to a step.
func (c *simCoordinator) stepped(m *simStep) {
	s := c.s
	if c.process != m.process || !c.up {
		return
	}
	if c.pausedUntil > s.now {
		s.plan(c.pausedUntil, m)
		return
	}
	a := m.attempt
	if a.gen != m.gen || a.awaited != m.number {
		return
	}
	a.awaited = 0
	a.machine.(protocol.Recorder).Recorded(m.step, m.record, m.err, s.now, &a.fx)
	a.fromRecord = a.fx.Respond && m.step == protocol.StepReserve
	a.dispatch()
}

var (
	stepNames   = [...]string{"nothing", "reserve", "assign", "complete", "release", "retract"}
	recordNames = [...]string{"none", "reserved", "assigned", "done"}
)

func (s *sim) describeRecord(m *simStep) string {
	if m.err != nil {
		return m.err.Error()
	}
	text := recordNames[m.record.State]
	if m.record.State >= coord.RecordAssigned {
		text += " " + s.name(&m.record.Version)
	}
	return text
}
