package entry

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// storedResponse is the response of an UpdateFunc as an idempotency record contains it.
type storedResponse struct {
	Number   *int64   `json:"number,omitempty"`  // of an increment
	Rejected int      `json:"refused,omitempty"` // the name is in stored records
	Text     string   `json:"text,omitempty"`
	Current  *Current `json:"current,omitempty"`
}

// storedErrors are the kinds of errors in stored responses, by storedResponse.Rejected.
var storedErrors = []error{nil, errConditionNotMet, errNotANumber, errOutOfBounds, coord.ErrInvalidRequest}

// makeIdempotent makes a conditional operation take effect at most once. The arguments of its
// UpdateFunc are hashed into the request's fingerprint.
func makeIdempotent(update *coord.UpdateRequest, idempotencyKey string, arguments ...any) error {
	if idempotencyKey == "" {
		return nil
	}
	text, err := json.Marshal(arguments)
	if err != nil {
		return fmt.Errorf("fingerprint the request: %w", err)
	}
	sum := sha256.Sum256(text)
	update.IdempotencyKey, update.Fingerprint = idempotencyKey, coord.Fingerprint(sum[:16])
	update.Encode, update.Decode = encodeResponse, decodeResponse
	return nil
}

func encodeResponse(response any) []byte {
	var stored storedResponse
	switch a := response.(type) {
	case int64:
		stored.Number = &a
	case *rejectedError:
		stored = storedResponse{Rejected: slices.Index(storedErrors, a.kind), Text: a.text, Current: a.current}
	}
	b, err := json.Marshal(&stored)
	if err != nil {
		return nil // decodeResponse rejects it
	}
	return b
}

func decodeResponse(b []byte) (any, error) {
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
	return &rejectedError{kind: storedErrors[stored.Rejected], text: stored.Text, current: stored.Current}, nil
}
