package protocol

import (
	"errors"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/idempotency"
)

// idempotentUpdate is the state of an update with an idempotency key. Such an update has one request. The idempotency
// record receives each decision before the decision is applied: the version to be proposed, or the rejection. A later
// attempt looks for that version instead of making a new version. Only if the version can never take effect, the
// record is retracted and the update begins again.
type idempotentUpdate struct {
	fingerprint coord.Fingerprint
	attempt     coord.AttemptID

	record  coord.IdempotencyRecord // record has the version or the rejection that was chosen for the request.
	writing bool                    // writing is set while an assignment or a retraction is in flight.
	poll    recordPoll

	// fateUnknown is set if the key's history no longer shows the fate of record.Version. The attempt that proposed
	// the version may still complete the record, so the record is polled until pollUntil.
	fateUnknown bool
	pollUntil   Instant
}

// completionWait is how long an update waits for another attempt to record an outcome that the key has forgotten.
const completionWait = time.Second

var errOutcomeUnknown = fmt.Errorf("%w: the first attempt got no response, and the key has changed too often since "+
	"to tell whether it took effect; do not retry, but read the key", coord.ErrOutcomeUnknown)

// RecordArguments implements Recorder.
func (u *Update) RecordArguments() RecordArguments {
	own := u.idempotent
	args := RecordArguments{
		Fingerprint: own.fingerprint,
		Attempt:     own.attempt,
		Version:     own.record.Version,
		Response:    own.record.Response,
		Level:       max(u.level, coord.Quorum),
	}
	if own.record.State != noRecord {
		args.Attempt = own.record.Attempt // Removing the record requires the id of the attempt that made it.
	}
	return args
}

// advanceRecord requests the action on the idempotency record that the state of the Paxos rounds calls for.
func (u *Update) advanceRecord(fx *Effects) {
	own := u.idempotent
	p := &u.proposer
	if own.writing {
		return // Recorded continues when the store has responded.
	}

	switch p.stage {
	case proposerDecided:
		u.recordDecision(fx)

	case proposerVoid:
		// The recorded version can never take effect, and must make room for a new decision.
		own.writing = true
		fx.Store = StepRetract

	case proposerEnded:
		// A store that keeps its records in the cluster can fail with errBeyondHistory too, but about the record's key.
		fateUnknown := errors.Is(p.err, errBeyondHistory) && !errors.Is(p.err, coord.ErrIdempotencyUnavailable)
		if fateUnknown {
			// The key no longer shows whether the version took effect, but another attempt may have recorded that.
			// StepReserve reads the record again, and reserved limits how long the update polls it.
			own.fateUnknown = true
			own.pollUntil = Never
			p.stage = proposerIdle
			p.err = nil
			fx.Store = StepReserve
		} else if p.err == nil && own.record.State != coord.RecordDone {
			// A completed record answers retries even after the change has left the key's history.
			u.respondFrom(&own.record)
			fx.Store = StepComplete
		}
	}
}

// recordDecision stores what the proposer has decided in the idempotency record. If there is nothing that a retry must
// repeat, the update ends and releases its reservation instead.
func (u *Update) recordDecision(fx *Effects) {
	p := &u.proposer
	request := u.requests[0]
	if request.state.Load() == requestEnded {
		// The client has stopped waiting, so the function may not have run, and nothing is proposed.
		p.fail(coord.ErrDeadlineExceeded)
		fx.Store = StepRelease
		return
	}
	if u.results[0].Blocked {
		// An update that must wait for a transaction has no response yet.
		p.stage = proposerEnded
		fx.Store = StepRelease
		return
	}

	changes := p.decision.next.Exists()
	response := request.Request.Encode(u.results[0].Response)
	if response == nil && !changes {
		// By encoding no response, the request asks that a retry run the function again.
		// A change is recorded all the same, or the retry would apply it twice.
		p.stage = proposerEnded
		fx.Store = StepRelease
		return
	}

	own := u.idempotent
	own.record = coord.IdempotencyRecord{Attempt: own.attempt}
	if changes {
		own.record.Version = p.decision.next.Head
		own.record.Response = append([]byte{idempotency.WithVersion}, response...)
	} else {
		// A record needs a version. The ballot stands in for it, and is unique too.
		own.record.Version = coord.Head{Timestamp: p.ballot.Timestamp, Writer: p.ballot.Writer, Clock: p.ballot.Clock}
		own.record.Response = append([]byte{idempotency.WithoutVersion}, response...)
	}
	own.writing = true
	fx.Store = StepAssignVersion
}

// Recorded implements Recorder. It continues the update with the result of a call to the idempotency store.
func (u *Update) Recorded(step StoreStep, record coord.IdempotencyRecord, err error, now Instant, fx *Effects) {
	own := u.idempotent
	p := &u.proposer
	own.writing = false
	if u.responded {
		return
	}

	hasOwnDecision := record.Attempt == own.attempt && record.Version.Compare(&own.record.Version) == 0
	switch {
	case err != nil:
		p.fail(fmt.Errorf("%s idempotency key: %w", step, err))
	case step == StepReserve:
		u.reserved(record, now, fx)
	case step == StepAssignVersion && hasOwnDecision:
		// Every retry will find this decision, so it may be carried out now.
		own.record = record
		p.proceed(now, fx)
	default:
		// The record was retracted, the reservation has expired, or another decision came first. A decision that the
		// record lacks must not be carried out, so the update begins again.
		own.record = coord.IdempotencyRecord{}
		p.stage = proposerIdle
		fx.Store = StepReserve
	}
	u.settle(fx)
}

// reserved acts on the idempotency record that StepReserve has returned.
func (u *Update) reserved(record coord.IdempotencyRecord, now Instant, fx *Effects) {
	own := u.idempotent
	p := &u.proposer
	assigned := record.State == coord.RecordAssigned
	changesNothing := len(record.Response) > 0 && record.Response[0] == idempotency.WithoutVersion

	recognizes := u.requests[0].Request.Recognizes
	if record.Fingerprint != own.fingerprint && recognizes != nil && recognizes(record.Fingerprint) {
		// The record keeps the form of the first attempt, whose client may retry through an older coordinator.
		own.fingerprint = record.Fingerprint
	}

	switch {
	case record.Fingerprint != own.fingerprint:
		// Another request has used the idempotency key.
		p.fail(coord.ErrIdempotencyConflict)

	case record.State == coord.RecordReserved && record.Attempt != own.attempt:
		// Another attempt is in progress. It will record a decision, or its reservation will end.
		own.poll.schedule(now)

	case own.fateUnknown && assigned && record.Version.Compare(&own.record.Version) == 0:
		// Another round could not tell the version's fate either, so the update waits for the record to be completed.
		// It gives up before the deadline, so that the client learns that a retry is useless.
		wait := min(completionWait, time.Duration(p.deadline-now)/2)
		own.pollUntil = min(own.pollUntil, now.Add(wait))
		own.poll.schedule(now)
		if own.poll.at > own.pollUntil {
			p.failInDoubt(errOutcomeUnknown)
		}

	case record.State == coord.RecordDone || (assigned && changesNothing):
		// The response is final. A decision to change nothing has no proposal that could still fail.
		u.respondFrom(&record)
		own.record = record
		own.record.State = coord.RecordDone
		p.stage = proposerEnded
		p.hinted = FirstN(len(p.Targets)) // No hints are made, as the versions seen so far may be uncommitted.

	case u.requests[0].Refusal != nil && assigned:
		// A round of Paxos could make the recorded version take effect.
		p.failInDoubt(u.requests[0].Refusal)

	case u.requests[0].Refusal != nil:
		// The refusal is not recorded, so that the request can succeed later.
		p.fail(u.requests[0].Refusal)
		fx.Store = StepRelease

	default:
		// Either this attempt may decide, or Paxos must find out whether the recorded version took effect.
		own.fateUnknown = false
		p.decision = decision{mustRecord: true}
		p.attempts = nil
		if assigned {
			own.record = record
			p.attempts = []coord.Head{record.Version}
		}
		p.begin(now, fx)
	}
}

// respondFrom takes the update's result from the response that is stored in an idempotency record.
func (u *Update) respondFrom(record *coord.IdempotencyRecord) {
	result, err := idempotency.Result(record, u.requests[0].Request.Decode)
	if err != nil {
		u.proposer.fail(err)
		return
	}
	result.Duplicate = record.Attempt != u.idempotent.attempt
	u.results = []coord.UpdateResult{result}
}
