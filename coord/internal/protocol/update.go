package protocol

import (
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Update is the state machine of conditional operations on one key. An Update runs several requests at once: the
// requests' functions run one after another on the value that was found, and the result is written once.
type Update struct {
	ReplicaPlan
	proposer   proposer
	requests   []*UpdateRequest
	idempotent *idempotentUpdate // idempotent is nil without an idempotency key.
	gate       gate
	responded  bool

	evaluation
	// attemptResults[i] holds the requests' results if the proposal proposer.attempts[i] takes effect.
	attemptResults [][]coord.UpdateResult
}

// evaluation is the outcome of running the requests' functions once. A round that runs them again replaces it whole.
type evaluation struct {
	results  []coord.UpdateResult // results[i] is the result of requests[i].
	addsData bool                 // addsData is set if a function stores data that a full disk rejects.
	frees    bool                 // frees is set if a function has returned coord.Mutation.Frees.
}

// Prepare sets up a zero Update whose ReplicaPlan is filled in. A request with an idempotency key must be the only
// request. attempt is used only for such a request.
func (u *Update) Prepare(env Environment, deadline Instant, requests []*UpdateRequest, attempt coord.AttemptID) {
	env.hedges.earn()
	u.requests = requests
	u.proposer.hlc = env.hlc
	u.proposer.deadline = deadline
	u.proposer.asks = requests[0].Request.Asks
	for _, request := range requests {
		u.proposer.above = max(u.proposer.above, request.Request.Above)
	}

	if first := &requests[0].Request; first.IdempotencyKey != "" {
		u.idempotent = &idempotentUpdate{fingerprint: first.Fingerprint, attempt: attempt, poll: recordPoll{at: Never}}
	}
}

// Response returns the requests of an update that has responded, and either a result for each request or one
// *coord.WriteError for all requests.
func (u *Update) Response() ([]*UpdateRequest, []coord.UpdateResult, error) {
	if p := &u.proposer; p.err != nil {
		return u.requests, nil, coord.Failed(p.outcome, p.err)
	}
	for i := range u.results {
		r := &u.results[i]
		r.Answer = u.proposer.answer()
		r.Level = u.level
		r.Replicas = Needed(u.level, u.rf)
		if r.Clock == nil {
			r.Clock = u.proposer.result().Clock
		}
	}
	return u.requests, u.results, nil
}

// Decided returns the version that the key has after the update. An update reports no concurrent versions.
func (u *Update) Decided() (version, winner, loser coord.Head) {
	return u.proposer.result().Head, coord.Head{}, coord.Head{}
}

// Preempted reports whether a competing write has cost the update a round.
func (u *Update) Preempted() bool { return u.proposer.lostRounds > 0 }

// Requests returns the requests that share the update.
func (u *Update) Requests() []*UpdateRequest { return u.requests }

// Start implements Machine.
func (u *Update) Start(now Instant, fx *Effects) {
	u.proposer.ReplicaPlan = &u.ReplicaPlan
	u.proposer.chooser = u
	if u.idempotent != nil {
		fx.Store = StepReserve
		return
	}
	u.invite(now)
	u.proposer.begin(now, fx)
	u.settle(fx)
}

// Restart implements Machine.
func (u *Update) Restart(now Instant, fx *Effects) {
	u.proposer.restart(now, fx)
	u.settle(fx)
}

// Reply implements Machine.
func (u *Update) Reply(phase Phase, i int, resp Response, now Instant, fx *Effects) {
	u.proposer.reply(phase, i, resp, now, fx)
	u.settle(fx)
}

// WakeAt implements Machine.
func (u *Update) WakeAt() Instant {
	if u.idempotent != nil && !u.responded {
		return min(u.proposer.wakeAt(), u.idempotent.poll.at)
	}
	return min(u.proposer.wakeAt(), u.givesUpAt())
}

// Wake implements Machine.
func (u *Update) Wake(now Instant, fx *Effects) {
	if u.idempotent != nil && now >= u.idempotent.poll.at && !u.responded {
		u.idempotent.poll.at = Never
		fx.Store = StepReserve
		return
	}
	if now >= u.givesUpAt() {
		u.giveUp(fx)
		return
	}
	u.proposer.wake(now, fx)
	u.settle(fx)
}

// Responded implements Machine.
func (u *Update) Responded() bool { return u.responded }

// Cancel implements Machine.
func (u *Update) Cancel(err error, fx *Effects) {
	u.proposer.fail(err)
	u.settle(fx)
}

func (u *Update) outgoing(phase Phase) *coord.Version { return u.proposer.outgoing(phase) }

func (u *Update) needsValue() bool {
	for _, request := range u.requests {
		if request.Request.NeedsValue {
			return true
		}
	}
	return false
}

// choose runs the functions of the requests in order, each on the result of the previous function.
func (u *Update) choose(found *coord.Version, ballot coord.Ballot) (next coord.Version, how choice) {
	wall := u.proposer.hlc.wall()
	proposal := coord.Head{Timestamp: ballot.Timestamp, Writer: ballot.Writer}
	b := batch{state: u.stateOf(found, wall), wall: wall, nextChange: proposal.Change(), lock: found.Lock}
	b.state.Ballot = ballot
	u.evaluation = evaluation{results: make([]coord.UpdateResult, len(u.requests))}
	for i, request := range u.requests {
		u.results[i] = u.evaluate(request, &b)
	}

	// Only the final state is written. If no function has changed the value, the key keeps its last change.
	next.Lock = b.state.Lock
	switch {
	case b.changed:
		next.Value = b.state.Value
		next.Type = b.state.Type
		next.Expires = b.state.Expires
		next.Tombstone = !b.state.Exists
		if b.name == (coord.Ballot{}) {
			next.History = found.Changed(ballot, b.state.Change.Part)
			return next, changeValue
		}
		// The clock has the time at which the change takes effect, by which coord.Head.Origin orders it.
		next.History = found.Changed(b.name, b.state.Change.Part)
		next.Clock = found.Clock.After(coord.Ballot{Timestamp: ballot.Timestamp, Writer: b.name.Writer})
		return next, changeNamed
	case next.Lock != found.Lock:
		return next, changeLock
	}
	return next, keepVersion
}

// batch is what the requests of an update pass on to each other while their functions run.
type batch struct {
	state      coord.State    // state is the key as the next function sees it.
	wall       time.Time      // wall is the time that all functions see.
	nextChange coord.ChangeID // nextChange is the id that the next change of the value gets.
	lock       *coord.Lock    // lock is that of the version that the batch has found.
	changed    bool           // changed is set once a function has changed the value.
	name       coord.Ballot   // name is the coord.Mutation.Name of the last change.
}

// stateOf returns the version found as the first function sees it. A value that is expired at the time wall is absent.
func (u *Update) stateOf(found *coord.Version, wall time.Time) coord.State {
	round := &u.proposer.round
	state := visibleState(found, wall)
	state.History = found.History
	state.Age = round.age
	state.Priority = round.oldestPriority
	if state.Exists && round.hasValue {
		state.Value = notNil(found.Value)
	}
	return state
}

// visibleState returns what the head of a version says of its key at the time wall.
func visibleState(found *coord.Version, wall time.Time) coord.State {
	state := coord.State{Exists: found.Live(wall), Change: found.Change(), Lock: found.Lock}
	state.EndedAhead = found.EndedAhead(wall)
	state.Base = found.LastUnconditional()
	state.Clock = found.Clock
	if state.Exists {
		state.Type = found.Type
		state.Expires = found.Expires
	}
	return state
}

// evaluate runs the function of one request, applies its mutation to the batch, and returns the request's result.
func (u *Update) evaluate(request *UpdateRequest, b *batch) coord.UpdateResult {
	// A transaction has locked or claimed the key. The caller waits for it, and then submits the request again.
	if request.blockedBy(&b.state) {
		result := coord.UpdateResult{Blocked: true}
		if b.state.Lock != nil {
			result.Lock = b.state.Lock.ID
		}
		return result
	}
	// A page that waits for the lock must learn what its transaction has stored. So that needs a version of its own.
	if b.changed && b.lock != nil && !request.Request.Locking {
		return coord.UpdateResult{Blocked: true, Lock: b.lock.ID}
	}

	// A client that has left may have been told "not applied", so its change must not be proposed.
	taken := request.take()
	if !taken {
		return coord.UpdateResult{}
	}

	// The lock and the value change independently. Later requests of the batch must see both.
	mutation, response := request.Request.Update(b.state, b.wall)
	u.frees = u.frees || mutation.Frees
	if mutation.Kind != coord.MutationNone {
		u.addsData = u.addsData || mutation.Adds(&b.state)
		b.changeValue(&mutation)
	}
	if mutation.Lock != nil || mutation.Unlock {
		b.state.Lock = mutation.Lock
	}
	unchanged := mutation.Kind == coord.MutationNone
	return coord.UpdateResult{Response: response, Change: b.state.Change, Unchanged: unchanged}
}

// changeValue replaces or deletes the value, and keeps the key's lock and claim.
func (b *batch) changeValue(mutation *coord.Mutation) {
	state := mutation.State()
	state.Lock = b.state.Lock
	state.Priority = b.state.Priority
	state.Base = b.state.Base
	state.Clock = b.state.Clock
	state.Ballot = b.state.Ballot
	if state.Exists {
		state.Value = notNil(state.Value)
	}

	// Each change has its own id. With a shared one, the client of the first change could replace the second unseen.
	state.Change = b.nextChange
	b.nextChange.Part++
	b.name = mutation.Name
	if b.name != (coord.Ballot{}) {
		state.Change, state.Clock = b.state.Next(b.name, mutation.Part)
	}

	b.state = state
	b.changed = true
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
func (u *Update) settle(fx *Effects) {
	u.conclude(fx)
	if u.responded {
		u.proposer.hint(fx)
	}
}

// conclude acts on what the proposer has done in this event, and responds if the proposer has ended.
func (u *Update) conclude(fx *Effects) {
	p := &u.proposer
	// The results of a new attempt are saved, because a later round may run the functions again.
	if len(p.attempts) > len(u.attemptResults) {
		u.attemptResults = append(u.attemptResults, u.results)
	}
	if u.responded {
		return
	}

	if u.idempotent != nil {
		u.advanceRecord(fx)
	}
	if p.stage != proposerEnded {
		return
	}

	// Clients get the results of the attempt that took effect. With an idempotency key, those come from the record.
	if p.err == nil && p.applied != noAttempt && u.idempotent == nil {
		u.results = u.attemptResults[p.applied]
	}
	u.responded = true
	fx.Respond = true
}
