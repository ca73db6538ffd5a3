package engine

import (
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/mutant"
)

// edit is the state machine of conditional operations on one key. It carries out several
// at once: their functions run one after another on the value that was found, and the
// result is written once.
type edit struct {
	subject
	conditional conditional
	turns       []*turn
	results     []coord.UpdateResult   // by turn, of the last round
	sent        [][]coord.UpdateResult // by attempt of conditional
	done        bool
	keyed       *keyedEdit // nil without an idempotency key
}

// common implements machine.
func (e *edit) common() *subject { return &e.subject }

func (e *edit) start(now instant, fx *effects) {
	e.conditional.subject, e.conditional.chooser = &e.subject, e
	if e.keyed != nil {
		fx.store = stepReserve
		return
	}
	e.conditional.begin(now, fx)
	e.settle(fx)
}

func (e *edit) restart(now instant, fx *effects) {
	e.conditional.restart(now, fx)
	e.settle(fx)
}

func (e *edit) reply(p phase, i int, a answer, now instant, fx *effects) {
	e.conditional.reply(p, i, a, now, fx)
	e.settle(fx)
}

func (e *edit) wakeAt() instant {
	if e.keyed != nil && !e.done {
		return min(e.conditional.wakeAt(), e.keyed.retryAt)
	}
	return e.conditional.wakeAt()
}

func (e *edit) wake(now instant, fx *effects) {
	if e.keyed != nil && now >= e.keyed.retryAt && !e.done {
		e.keyed.retryAt = never
		fx.store = stepReserve
		return
	}
	e.conditional.wake(now, fx)
	e.settle(fx)
}

func (e *edit) answered() bool { return e.done }

// cancel implements machine.
func (e *edit) cancel(err error, fx *effects) {
	e.conditional.fail(err)
	e.settle(fx)
}

func (e *edit) outgoing(p phase) *coord.Version { return e.conditional.outgoing(p) }

// needsValue implements chooser.
func (e *edit) needsValue() bool {
	for _, t := range e.turns {
		if t.request.NeedsValue {
			return true
		}
	}
	return false
}

// choose implements chooser.
func (e *edit) choose(found *coord.Version, ballot coord.Ballot) (next coord.Version, changed bool) {
	wall := e.conditional.issuer.wall()
	state := coord.State{Exists: found.Live(wall), Change: found.Change(), Age: e.conditional.age}
	if state.Exists {
		state.Value, state.Expires = found.Value, found.Expires
	}
	if mutant.Planted == mutant.LeaseByWall {
		state.Age = wall.Sub(time.Unix(0, state.Change.Timestamp))
	}
	own := coord.Head{Timestamp: ballot.Timestamp, Writer: ballot.Writer}
	id, last := own.Change(), uint32(0)
	e.results = make([]coord.UpdateResult, len(e.turns))
	for i, t := range e.turns {
		if !t.take() {
			continue
		}
		update, answer := t.request.Update(state, wall)
		if update.Kind != coord.MutationNone {
			changed, last = true, id.Part
			state = coord.State{Exists: update.Kind == coord.MutationSet, Change: id}
			if state.Exists {
				state.Value, state.Expires = update.Value, update.Expires
			}
			if mutant.Planted != mutant.OneName {
				id.Part++
			}
		}
		e.results[i] = coord.UpdateResult{Response: answer, Change: state.Change}
	}
	if !changed {
		return coord.Version{}, false
	}
	next.History = found.Changed(ballot, last)
	next.Value, next.Expires, next.Tombstone = state.Value, state.Expires, !state.Exists
	return next, true
}

// settle ends the operation if its conditional part has ended. Replicas that have missed the
// result get hints, and so do those that are found to have missed it later.
func (e *edit) settle(fx *effects) {
	e.conclude(fx)
	if e.done {
		e.conditional.hint(fx)
	}
}

func (e *edit) conclude(fx *effects) {
	c := &e.conditional
	if len(c.attempts) > len(e.sent) {
		e.sent = append(e.sent, e.results)
	}
	if e.keyed != nil && !e.done {
		e.followRecord(fx)
	}
	if e.done || c.stage != conditionalEnded {
		return
	}
	e.done, fx.answer = true, true
	if c.err == nil && c.applied >= 0 && e.keyed == nil {
		e.results = e.sent[c.applied]
	}
}
