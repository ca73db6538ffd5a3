package entry

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// maxExpiresAt is the latest expiry in Unix milliseconds, in the year 2262.
const maxExpiresAt = math.MaxInt64 / int64(time.Millisecond)

// Condition is what a write or delete requires of the current value. The zero Condition requires nothing.
type Condition struct {
	Kind    ConditionKind
	Version string // Version is the version that ConditionVersion requires.
	// The current version must be in OneOf, and must not be in NoneOf. A nil set requires nothing.
	OneOf, NoneOf *Versions `json:",omitempty"`
}

// Versions is a set of versions of a key that a client has named in a condition, not yet validated.
type Versions struct {
	All  bool
	List []string
}

// Contains reports whether a version is in the set.
func (v *Versions) Contains(version string) bool { return v.All || slices.Contains(v.List, version) }

// ConditionKind selects what a Condition requires.
type ConditionKind uint8

// The kinds of conditions.
const (
	ConditionNone    ConditionKind = iota
	ConditionAbsent                // The key must have no value.
	ConditionPresent               // The key must have a value.
	ConditionVersion               // The key must have a value with Condition.Version.
	ConditionUnknown               // The client sent a condition that the protocol does not know.
)

// conditional reports whether a write or delete must run as an atomic read-modify-write (coord.UpdateFunc), because
// of a condition, an expiry or a type.
func (r *KeyRequest) conditional() bool {
	return r.Condition.Kind != ConditionNone || r.Condition.OneOf != nil || r.Condition.NoneOf != nil || r.KeepTTL || r.ExpiresAt != 0 || r.Type != ""
}

// conditional validates a conditional write or delete, and converts it to an atomic read-modify-write request.
func (c *Checker) conditional(r *KeyRequest, began time.Time) (coord.UpdateRequest, error) {
	write, err := c.write(r, began)
	if err != nil {
		return coord.UpdateRequest{}, err
	}
	condition, err := checkCondition(r)
	if err != nil {
		return coord.UpdateRequest{}, err
	}
	t, err := c.valueType(r)
	if err != nil {
		return coord.UpdateRequest{}, err
	}
	return c.updateRequest(r, &write, writeIf(condition, &write, t, r.KeepTTL, r.ExpiresAt), r.Condition, r.KeepTTL, r.ExpiresAt, t)
}

func checkCondition(r *KeyRequest) (c condition, err error) {
	switch {
	case r.KeepTTL && r.Delete:
		return c, fmt.Errorf("%w: keep_ttl is set for a delete", coord.ErrInvalidRequest)
	case r.KeepTTL && r.TTLSeconds != 0:
		return c, fmt.Errorf("%w: both ttl_seconds and keep_ttl are set, want one of them", coord.ErrInvalidRequest)
	case r.ExpiresAt != 0 && (r.Delete || r.KeepTTL || r.TTLSeconds != 0):
		return c, fmt.Errorf("%w: expires_at_ms is set together with ttl_seconds or keep_ttl, or for a delete", coord.ErrInvalidRequest)
	case r.ExpiresAt < 0 || r.ExpiresAt > maxExpiresAt:
		return c, fmt.Errorf("%w: expires_at_ms is %d, want 0 (see ttl_seconds) to %d", coord.ErrInvalidRequest, r.ExpiresAt, maxExpiresAt)
	case r.Condition.Kind >= ConditionUnknown:
		return c, fmt.Errorf("%w: condition is empty or unknown, want absent, present or version", coord.ErrInvalidRequest)
	case r.Condition.Kind == ConditionAbsent && r.Delete:
		return c, fmt.Errorf("%w: condition is absent, want present or version for a delete", coord.ErrInvalidRequest)
	}
	c.kind, c.oneOf, c.noneOf = r.Condition.Kind, r.Condition.OneOf, r.Condition.NoneOf
	if c.kind == ConditionVersion {
		if c.version, err = coord.ParseChangeID(r.Condition.Version); err != nil {
			return c, fmt.Errorf("%w: condition.version: %w", coord.ErrInvalidRequest, err)
		}
	}
	return c, nil
}

// condition is a Condition after validation.
type condition struct {
	kind    ConditionKind
	version coord.ChangeID

	oneOf, noneOf *Versions
}

// check returns an error if the found value does not meet the condition.
func (c condition) check(found *coord.State) error {
	text := ""
	switch {
	case found.Exists && (c.kind == ConditionAbsent || c.noneOf != nil && c.noneOf.All):
		text = "the key exists"
	case !found.Exists && (c.kind >= ConditionPresent || c.oneOf != nil):
		text = "the key is absent"
	case c.kind == ConditionVersion && found.Change != c.version, c.oneOf != nil && !c.oneOf.Contains(found.Change.String()):
		text = "the key has another version"
	case found.Exists && c.noneOf != nil && c.noneOf.Contains(found.Change.String()):
		text = "the key has an excluded version"
	default:
		return nil
	}
	return &rejectedError{kind: errConditionNotMet, text: text, current: currentOf(found)}
}

// OtherVersion returns the error of a read that has found a version which the client excluded.
func OtherVersion(found string) error {
	return &rejectedError{kind: errConditionNotMet, text: "the key has another version", current: &Current{Omitted: true, Version: found}}
}

// writeIf returns a function that writes or deletes a value if the current value meets a condition. The function
// responds with nil or an error. The arguments keepTTL and expiresAt mean the same as in KeyRequest.
func writeIf(c condition, write *coord.WriteRequest, t coord.ValueType, keepTTL bool, expiresAt int64) coord.UpdateFunc {
	value, ttl, kind := write.Value, write.TTL, coord.MutationSet
	if write.Delete {
		kind = coord.MutationDelete
	}
	return func(found coord.State, now time.Time) (coord.Mutation, any) {
		if err := c.check(&found); err != nil {
			return coord.Mutation{}, err
		}
		next := coord.Mutation{Kind: kind, Value: value, Type: t}
		switch {
		case keepTTL && found.Exists:
			next.Expires = found.Expires
		case expiresAt > 0:
			next.Expires = expiresAt * int64(time.Millisecond)
		case ttl > 0:
			next.Expires = now.Add(ttl).UnixNano()
		}
		return next, nil
	}
}
