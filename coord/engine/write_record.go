package engine

import (
	"fmt"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/mutant"
)

// recordArguments implements recorder.
func (w *write) recordArguments() recordArguments {
	return recordArguments{print: w.print, attempt: w.attempt, version: w.version.Head, level: w.level}
}

// recorded implements recorder.
func (w *write) recorded(step storeStep, record coord.IdempotencyRecord, err error, now instant, fx *effects) {
	if step == stepMint {
		w.minted(record, err, now, fx)
	} else {
		w.reserved(record, err, now, fx)
	}
}

// reserved processes the result of stepReserve.
func (w *write) reserved(record coord.IdempotencyRecord, err error, now instant, fx *effects) {
	if w.stage != writeGathering && w.stage != writeWaiting {
		if err == nil && record.State == coord.RecordReserved && record.Attempt == w.attempt && !w.mintSent {
			fx.store = stepRelease
		}
		return
	}
	if err != nil {
		w.fail(w.unsent(), fmt.Errorf("reserve idempotency key: %w", err), fx)
		return
	}
	w.follow(record, now, fx)
}

// minted processes the result of stepMint.
func (w *write) minted(record coord.IdempotencyRecord, err error, now instant, fx *effects) {
	if w.stage != writeMinting {
		return
	}
	if err != nil {
		w.fail(coord.InDoubt, fmt.Errorf("mint idempotency key: %w", err), fx)
		return
	}
	switch {
	case record.State >= coord.RecordAssigned && record.Attempt == w.attempt && record.Version.Compare(&w.version.Head) == 0:
		w.send(now, fx)
	case record.State == 0 && mutant.Planted == mutant.LostMintSent:
		w.send(now, fx)
	case record.State == 0:
		// The reservation ended before the mint arrived. The attempt keeps its
		// id, and mintSent stays set. If a delayed copy of the mint still
		// takes effect, the record contains its version, and the write
		// continues with that one.
		w.stage = writeGathering
		w.owns = false
		fx.store = stepReserve
	default:
		w.follow(record, now, fx)
	}
}

// follow acts on the current idempotency record. Either this attempt must mint
// it, or its version is decided, or another attempt is in progress.
func (w *write) follow(record coord.IdempotencyRecord, now instant, fx *effects) {
	switch {
	case record.Fingerprint != w.print && mutant.Planted != mutant.NoFingerprint:
		w.fail(w.unsent(), coord.ErrIdempotencyConflict, fx)
	case record.State == coord.RecordReserved && record.Attempt == w.attempt:
		w.owns = true
		w.stage = writeGathering
		w.askClocks(now, fx)
		w.proceed(now, fx)
	case record.State == coord.RecordReserved:
		w.stage = writeWaiting
		w.retryAt = now.add(w.backoff)
		w.backoff = min(2*w.backoff, recordPollMax)
	default:
		if mutant.Planted == mutant.RetryMintsAgain {
			w.issue(max(w.seen.Timestamp, record.Version.Timestamp))
			w.send(now, fx)
			return
		}
		w.version = coord.Version{Head: record.Version, Value: w.value}
		w.duplicate = true
		w.intent = coord.IntentPropose
		w.mintSent = true
		w.noted, w.doneAt = record.State, record.Level
		if record.State == coord.RecordDone && record.Level >= w.level {
			w.succeed(fx)
			return
		}
		w.send(now, fx)
	}
}
