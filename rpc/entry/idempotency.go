package entry

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry/patch"
)

// storedResponse is the form in which an idempotency record stores the response of an UpdateFunc.
type storedResponse struct {
	Number *int64 `json:"number,omitempty"` // Number is the result of an increment.
	// Rejected indexes storedErrors. The JSON name must match existing records.
	Rejected int      `json:"refused,omitempty"`
	Text     string   `json:"text,omitempty"`
	Current  *Current `json:"current,omitempty"`
	Step     *int     `json:"step,omitempty"`
}

// storedErrors lists the errors that an idempotency record can name.
// Records store an index, so the order must not change.
var storedErrors = []error{
	nil, errConditionNotMet, errNotANumber, errOutOfBounds, coord.ErrInvalidRequest, patch.ErrWrongType,
}

// errDuplicate marks a rejection that is the stored response of an earlier request with the same idempotency key.
var errDuplicate = errors.New(
	"a duplicate: this is the stored response of an earlier request with the same idempotency key")

// responseError returns the response of an update's or transaction's function if the response is an error, or else nil.
func responseError(response any, duplicate bool) error {
	err, _ := response.(error)
	if err != nil && duplicate {
		return fmt.Errorf("%w; %w", err, errDuplicate)
	}
	return err
}

// makeIdempotent makes a conditional operation take effect at most once.
func makeIdempotent(update *coord.UpdateRequest, idempotencyKey string, sent form) error {
	if idempotencyKey == "" {
		return nil
	}
	fingerprint, err := sent.fingerprint()
	if err != nil {
		return err
	}
	update.IdempotencyKey = idempotencyKey
	update.Fingerprint = fingerprint
	update.Recognizes = sent.recognizes
	update.Encode = EncodeResponse
	update.Decode = DecodeResponse
	return nil
}

// EncodeResponse encodes the response of an UpdateFunc of this package. A *StepError may wrap the response.
// The result is nil for the rejection by a limit, which must not be stored.
func EncodeResponse(response any) []byte {
	var stored storedResponse
	if step, ok := response.(*StepError); ok {
		stored.Step = &step.Index
		response = step.Err
	}

	switch response := response.(type) {
	case int64:
		stored.Number = &response
	case *rejectedError:
		stored.Rejected = slices.Index(storedErrors, response.kind)
		stored.Text = response.text
		stored.Current = response.current
	case error:
		return nil // A stored rejection by a limit would also fail the retries for which there is room.
	}

	b, err := json.Marshal(&stored)
	if err != nil {
		return nil // DecodeResponse rejects an empty response.
	}
	return b
}

// DecodeResponse is the inverse of EncodeResponse.
func DecodeResponse(b []byte) (any, error) {
	var stored storedResponse
	if err := json.Unmarshal(b, &stored); err != nil {
		return nil, errors.Join(coord.ErrCorrupt, err)
	}
	switch {
	case stored.Number != nil:
		return *stored.Number, nil
	case stored.Rejected == 0:
		return nil, nil
	case stored.Rejected < 0 || stored.Rejected >= len(storedErrors):
		return nil, fmt.Errorf("%w: unknown stored response %d", coord.ErrCorrupt, stored.Rejected)
	}
	rejected := &rejectedError{kind: storedErrors[stored.Rejected], text: stored.Text, current: stored.Current}
	if stored.Step != nil {
		return &StepError{*stored.Step, rejected}, nil
	}
	return rejected, nil
}

// doubtCopies returns the error of a request with an idempotency key that the cluster has failed to serve. The engine
// states the outcome of this copy of the request. A proxy may have sent another copy, whose record could not be read.
// Refusals keep their outcome, which then covers only this copy.
func doubtCopies(err error) error {
	failed, ok := errors.AsType[*coord.WriteError](err)
	if !ok {
		return err
	}

	clusterFailed := false
	class := classify(err)
	switch class.code {
	case DeadlineExceeded, Canceled, Internal:
		clusterFailed = true
	case Unavailable:
		clusterFailed = class.reason != "SHUTTING_DOWN" && class.reason != "TENANT_CLOSED" // These are refusals.
	case Aborted:
		// Contention is a refusal, unless it has kept the request from its record.
		clusterFailed = errors.Is(err, coord.ErrIdempotencyUnavailable)
	}
	if clusterFailed {
		return &coord.WriteError{Outcome: coord.InDoubt, Err: failed.Err}
	}
	return err
}
