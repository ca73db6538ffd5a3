package entry

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// storedAnswer is the answer of an EditFunc as an idempotency record contains it.
type storedAnswer struct {
	Number  *int64   `json:"number,omitempty"` // of an increment
	Refused int      `json:"refused,omitempty"`
	Text    string   `json:"text,omitempty"`
	Current *Current `json:"current,omitempty"`
}

// refusals are the kinds of errors in stored answers, by storedAnswer.Refused.
var refusals = []error{nil, errConditionNotMet, errNotANumber, errOutOfBounds}

// keyed makes a conditional operation take effect at most once. The arguments are those of
// its EditFunc.
func keyed(edit *coord.UpdateRequest, idempotencyKey string, arguments ...any) error {
	if idempotencyKey == "" {
		return nil
	}
	text, err := json.Marshal(arguments)
	if err != nil {
		return fmt.Errorf("identify the request: %w", err)
	}
	sum := sha256.Sum256(text)
	edit.IdempotencyKey, edit.Fingerprint = idempotencyKey, coord.Fingerprint(sum[:16])
	edit.Encode, edit.Decode = encodeAnswer, decodeAnswer
	return nil
}

func encodeAnswer(answer any) []byte {
	var stored storedAnswer
	switch a := answer.(type) {
	case int64:
		stored.Number = &a
	case *refused:
		stored = storedAnswer{Refused: slices.Index(refusals, a.kind), Text: a.text, Current: a.current}
	}
	b, err := json.Marshal(&stored)
	if err != nil {
		return nil // decodeAnswer refuses it
	}
	return b
}

func decodeAnswer(b []byte) (any, error) {
	var stored storedAnswer
	if err := json.Unmarshal(b, &stored); err != nil {
		return nil, errors.Join(coord.ErrCorrupt, err)
	}
	switch {
	case stored.Number != nil:
		return *stored.Number, nil
	case stored.Refused == 0:
		return nil, nil
	case stored.Refused < 0 || stored.Refused >= len(refusals):
		return nil, fmt.Errorf("%w: unknown answer %d", coord.ErrCorrupt, stored.Refused)
	}
	return &refused{kind: refusals[stored.Refused], text: stored.Text, current: stored.Current}, nil
}
