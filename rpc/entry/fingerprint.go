package entry

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// form is every input of a conditional operation on one key, as the client has sent it.
//
// One request has several forms, because a message and the headers of HTTP express a condition and a TTL differently.
// An idempotency record has the fingerprint of the first attempt's form, and a retry is compared in all its forms.
// A single canonical form would not match the records and the coordinators of earlier releases.
type form struct {
	increment *Increment // increment is nil for a write or delete.
	condition Condition
	valueType coord.ValueType
	value     []byte
	deletes   bool
	expiry    Expiry
}

func formOf(r *KeyRequest) form {
	return form{condition: r.Condition, value: r.Value, deletes: r.Delete, expiry: r.Expiry}
}

// fingerprint returns the hash that idempotency records store. The hashed text must not change.
func (f form) fingerprint() (coord.Fingerprint, error) {
	arguments := []any{f.increment}
	if f.increment == nil {
		keep := f.expiry.Kind == ExpiryKeep
		arguments = []any{f.condition, keep, f.expiry.timeIf(ExpiryAt).Milliseconds(), f.valueType}
	}

	// A TTL counts either as seconds or as a duration. The other is 0.
	duration := f.expiry.timeIf(ExpiryAfter) - time.Duration(f.expiry.seconds)*time.Second
	text, err := json.Marshal(append(arguments, f.value, f.deletes, f.expiry.seconds, duration))
	if err != nil {
		return coord.Fingerprint{}, fmt.Errorf("fingerprint the request: %w", err)
	}
	sum := sha256.Sum256(text)
	return coord.Fingerprint(sum[:16]), nil
}

// recognizes implements coord.UpdateRequest.Recognizes.
func (f form) recognizes(stored coord.Fingerprint) bool {
	values := [][]byte{f.value}
	if len(f.value) == 0 {
		// An empty value is nil or not, depending on the route's decoder, and JSON tells the two apart.
		values = [][]byte{nil, {}}
	}
	for _, other := range []form{f.inMessage(), f.inHeaders()} {
		for _, value := range values {
			other.value = value
			if fingerprint, err := other.fingerprint(); err == nil && fingerprint == stored {
				return true
			}
		}
	}
	return false
}

// inMessage returns the form of gRPC and of batches. What a message cannot express stays as it is.
func (f form) inMessage() form {
	switch oneOf, noneOf := f.condition.OneOf, f.condition.NoneOf; {
	case oneOf == nil && noneOf != nil && noneOf.All:
		f.condition = Condition{Kind: ConditionAbsent}
	case noneOf == nil && oneOf != nil && oneOf.All:
		f.condition = Condition{Kind: ConditionPresent}
	case noneOf == nil && oneOf != nil && len(oneOf.List) == 1:
		f.condition = Condition{Kind: ConditionVersion, Version: oneOf.List[0]}
	}
	if ttl := f.expiry.timeIf(ExpiryAfter); ttl%time.Second == 0 {
		f.expiry.seconds = int64(ttl / time.Second)
	}
	return f
}

// inHeaders returns the form of HTTP's routes for single keys.
func (f form) inHeaders() form {
	switch f.condition.Kind {
	case ConditionAbsent:
		f.condition = Condition{NoneOf: &Versions{All: true}}
	case ConditionPresent:
		f.condition = Condition{OneOf: &Versions{All: true}}
	case ConditionVersion:
		f.condition = Condition{OneOf: &Versions{List: []string{f.condition.Version}}}
	}
	f.expiry.seconds = 0
	return f
}
