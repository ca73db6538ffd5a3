package idempotency

import (
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// These constants are the first byte of the response in the record of a conditional operation.
const (
	// WithoutVersion says that the record's version is no change of the key, as after a failed condition.
	WithoutVersion = iota
	WithVersion
)

// transactionWriter is the writer in the record of a transaction, whose version no attempt may send to a replica.
// No node id has parentheses.
const transactionWriter = "(transaction)"

// Finished returns the record of a request that has succeeded at a time. Result is its inverse.
func Finished(
	fp coord.Fingerprint, result *coord.UpdateResult, response []byte, now time.Time,
) coord.IdempotencyRecord {
	// An undo judges the record by its timestamp, which must therefore be that of the change, if there is one.
	change := result.Change
	version := coord.Head{Timestamp: change.Timestamp, Writer: coord.Writer{ID: transactionWriter}, Clock: result.Clock}
	if result.Unchanged || change == (coord.ChangeID{}) || change == coord.NoChange() {
		version.Timestamp = max(version.Timestamp, now.UnixNano())
	}
	for _, entry := range version.Clock {
		version.Timestamp = max(version.Timestamp, entry.Updated) // A stored clock is never ahead of its version.
	}

	kind := byte(WithoutVersion)
	if change != (coord.ChangeID{}) {
		kind = WithVersion
		update := coord.UpdateID{Timestamp: change.Timestamp, Writer: change.Writer}
		version.History = &coord.History{Updates: []coord.UpdateID{update}, Part: change.Part}
	}
	return coord.IdempotencyRecord{
		State: coord.RecordDone, Level: result.Level, Fingerprint: fp, Version: version,
		Response: append([]byte{kind}, response...),
	}
}

// Result returns the response, the version and the clock in the record of a conditional operation.
func Result(record *coord.IdempotencyRecord, decode func([]byte) (any, error)) (coord.UpdateResult, error) {
	if len(record.Response) == 0 {
		return coord.UpdateResult{}, fmt.Errorf("%w: idempotency record without a response", coord.ErrCorrupt)
	}
	response, err := decode(record.Response[1:])
	if err != nil {
		return coord.UpdateResult{}, fmt.Errorf("response in idempotency record: %w", err)
	}

	result := coord.UpdateResult{Response: response, Clock: record.Version.Clock}
	if record.Response[0] != WithoutVersion {
		result.Change = record.Version.Change()
	}
	return result, nil
}
