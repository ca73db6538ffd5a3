package protocol

import "github.com/pairdb/coordinator/coord"

// Update is the state machine of conditional operations on one key. An Update runs several requests at once: the
// requests' functions run one after another on the value that was found, and the result is written once.
type Update struct {
	ReplicaPlan
	proposer   proposer
	requests   []*UpdateRequest
	results    []coord.UpdateResult   // results[i] is the result of requests[i] in the last Paxos round.
	sent       [][]coord.UpdateResult // sent[i] holds the requests' results if the proposal proposer.attempts[i] takes effect.
	adds       bool                   // adds is set if an UpdateFunc of the last Paxos round stores data that a full disk rejects.
	done       bool
	idempotent *idempotentUpdate // idempotent is nil without an idempotency key.

	invitesUntil Instant // invitesUntil is when it is too late for a request to join.
	gated        bool    // gated is set while a round that has its promises must wait for OpenGate.
}

// Prepare sets up a zero Update whose ReplicaPlan is filled in. A request with an idempotency key must be the only
// request. attempt is used only for such a request.
func (e *Update) Prepare(env Environment, deadline Instant, requests []*UpdateRequest, attempt coord.AttemptID) {
	env.hedges.earn()
	e.requests = requests
	e.proposer.hlc, e.proposer.deadline, e.proposer.roundTrip = env.hlc, deadline, e.hedgeAfter
	if requests[0].Request.IdempotencyKey != "" {
		e.idempotent = &idempotentUpdate{fingerprint: requests[0].Request.Fingerprint, attempt: attempt, retryAt: Never}
	}
}

// Response returns the requests of an update that has responded, and either a result for each request or one
// *coord.WriteError for all requests.
func (e *Update) Response() ([]*UpdateRequest, []coord.UpdateResult, error) {
	if c := &e.proposer; c.err != nil {
		return e.requests, nil, coord.Failed(c.outcome, c.err)
	}
	for i := range e.results {
		r := &e.results[i]
		r.Level, r.Replicas = e.level, Needed(e.level, e.rf)
		if r.Clock == nil {
			r.Clock = e.proposer.result().Clock
		}
	}
	return e.requests, e.results, nil
}

// Decided returns the version that the key has after the update. An update reports no concurrent versions.
func (e *Update) Decided() (version, winner, loser coord.Head) {
	return e.proposer.result().Head, coord.Head{}, coord.Head{}
}

// Preempted reports whether a competing write has cost the update a round.
func (e *Update) Preempted() bool { return e.proposer.lost > 0 }

// Requests returns the requests that share the update.
func (e *Update) Requests() []*UpdateRequest { return e.requests }

// Start implements Machine.
func (e *Update) Start(now Instant, fx *Effects) {
	e.proposer.ReplicaPlan, e.proposer.chooser = &e.ReplicaPlan, e
	if e.idempotent != nil {
		fx.Store = StepReserve
		return
	}
	e.invite(now)
	e.proposer.begin(now, fx)
	e.settle(fx)
}

// Restart implements Machine.
func (e *Update) Restart(now Instant, fx *Effects) {
	e.proposer.restart(now, fx)
	e.settle(fx)
}

// Reply implements Machine.
func (e *Update) Reply(p Phase, i int, a Response, now Instant, fx *Effects) {
	e.proposer.reply(p, i, a, now, fx)
	e.settle(fx)
}

// WakeAt implements Machine.
func (e *Update) WakeAt() Instant {
	if e.idempotent != nil && !e.done {
		return min(e.proposer.wakeAt(), e.idempotent.retryAt)
	}
	return min(e.proposer.wakeAt(), e.givesUpAt())
}

// Wake implements Machine.
func (e *Update) Wake(now Instant, fx *Effects) {
	if e.idempotent != nil && now >= e.idempotent.retryAt && !e.done {
		e.idempotent.retryAt = Never
		fx.Store = StepReserve
		return
	}
	if now >= e.givesUpAt() {
		e.giveUp(fx)
		return
	}
	e.proposer.wake(now, fx)
	e.settle(fx)
}

// Responded implements Machine.
func (e *Update) Responded() bool { return e.done }

// Cancel implements Machine.
func (e *Update) Cancel(err error, fx *Effects) {
	e.proposer.fail(err)
	e.settle(fx)
}

func (e *Update) outgoing(p Phase) *coord.Version { return e.proposer.outgoing(p) }

func (e *Update) needsValue() bool {
	for _, t := range e.requests {
		if t.Request.NeedsValue {
			return true
		}
	}
	return false
}

// choose runs the functions of the requests in order, each on the result of the previous function.
func (e *Update) choose(found *coord.Version, ballot coord.Ballot) (next coord.Version, how choice) {
	wall := e.proposer.hlc.wall()
	e.adds = false
	state := coord.State{Exists: found.Live(wall), Change: found.Change(), Age: e.proposer.age}
	if state.Exists {
		state.Type, state.Expires = found.Type, found.Expires
		if e.proposer.valued {
			state.Value = notNil(found.Value)
		}
	}
	own := coord.Head{Timestamp: ballot.Timestamp, Writer: ballot.Writer}
	id, last := own.Change(), uint32(0)
	next.Lock = found.Lock
	e.results = make([]coord.UpdateResult, len(e.requests))
	for i, t := range e.requests {
		state.Lock, state.Priority = next.Lock, e.proposer.oldestPriority
		if t.blockedBy(&state) {
			e.results[i].Blocked = true
			if state.Lock != nil {
				e.results[i].Lock = state.Lock.ID
			}
			continue
		}
		if !t.take() {
			continue
		}
		update, response := t.Request.Update(state, wall)
		if update.Lock != nil || update.Unlock {
			next.Lock = update.Lock
		}
		if update.Kind != coord.MutationNone {
			how, last, e.adds = changeValue, id.Part, e.adds || update.Adds(&state)
			state = update.State()
			state.Change = id
			if state.Exists {
				state.Value = notNil(state.Value)
			}
			id.Part++
		}
		e.results[i] = coord.UpdateResult{Response: response, Change: state.Change}
	}
	switch {
	case how == changeValue:
		next.History = found.Changed(ballot, last)
		next.Value, next.Type, next.Expires, next.Tombstone = state.Value, state.Type, state.Expires, !state.Exists
	case next.Lock != found.Lock:
		how = changeLock
	}
	return next, how
}

// notNil returns an empty value as a non-nil slice, because nil means that the value was not fetched.
func notNil(value []byte) []byte {
	if value == nil {
		return []byte{}
	}
	return value
}

// settle ends the update if its Paxos rounds have ended. Replicas that have missed the result get hints, even if a
// failure is reported only after the response.
func (e *Update) settle(fx *Effects) {
	e.conclude(fx)
	if e.done {
		e.proposer.hint(fx)
	}
}

func (e *Update) conclude(fx *Effects) {
	c := &e.proposer
	if len(c.attempts) > len(e.sent) {
		e.sent = append(e.sent, e.results)
	}
	if e.idempotent != nil && !e.done {
		e.followRecord(fx)
	}
	if e.done || c.stage != proposerEnded {
		return
	}
	e.done, fx.Respond = true, true
	if c.err == nil && c.applied >= 0 && e.idempotent == nil {
		e.results = e.sent[c.applied]
	}
}
