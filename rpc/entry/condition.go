package entry

import (
	"cmp"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry/check"
)

// Condition is what a write, a delete or a comparison requires of the current value. The zero Condition requires
// nothing. Like an Expiry, a Condition carries the error of invalid fields. Fingerprints contain the JSON form.
type Condition struct {
	Kind    ConditionKind
	Version string // Version is the version that ConditionVersion requires. Only ConditionOf may set Version.
	// The current version must be in OneOf, and must not be in NoneOf. A nil set requires nothing.
	OneOf, NoneOf *Versions `json:",omitempty"`

	Invalid error `json:"-"`
	version coord.ChangeID
}

// ConditionOf returns the condition in a message, which may be nil. An unknown test makes the Condition invalid,
// so that the write is rejected instead of being applied unconditionally.
func ConditionOf[M interface {
	comparable
	GetAbsent() bool
	GetPresent() bool
	GetVersion() string
}](m M) (c Condition) {
	var none M
	switch {
	case m == none:
	case m.GetAbsent():
		c.Kind = ConditionAbsent
	case m.GetPresent():
		c.Kind = ConditionPresent
	case m.GetVersion() == "":
		c.Invalid = check.Invalid("condition is empty or unknown, want absent, present or version")
	default:
		c.Kind = ConditionVersion
		c.Version = m.GetVersion()
		c.version, c.Invalid = coord.ParseChangeID(c.Version)
		if c.Invalid != nil {
			c.Invalid = check.Invalid("condition.version: %w", c.Invalid)
		}
	}
	return c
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
)

// conditional reports whether a write or delete must run as an atomic read-modify-write (coord.UpdateFunc), because
// of a condition, an expiry or a type.
func (r *KeyRequest) conditional() bool {
	return r.Condition != Condition{} || !r.Expiry.IsPlain() || r.Type != ""
}

// conditional validates a conditional write or delete, and converts it to an atomic read-modify-write request.
func (c *Checker) conditional(r *KeyRequest, began time.Time) (coord.UpdateRequest, error) {
	t, badType := c.valueType(r)
	sent := formOf(r)
	sent.valueType = t
	update, err := c.update(r, began, writeIf(r, t), sent)
	return update, cmp.Or(err, badType)
}

// Unmet returns why the found value does not meet a valid condition, or "" if the condition holds.
func (c Condition) Unmet(found *coord.State) string {
	wantsAbsent := c.Kind == ConditionAbsent || (c.NoneOf != nil && c.NoneOf.All)
	wantsPresent := c.Kind >= ConditionPresent || c.OneOf != nil
	switch {
	case found.Exists && wantsAbsent:
		return "the key exists"
	case !found.Exists && wantsPresent:
		return "the key is absent"
	case c.Kind == ConditionVersion && found.Change != c.version,
		c.OneOf != nil && !c.OneOf.Contains(found.Change.String()):
		return "the key has another version"
	case found.Exists && c.NoneOf != nil && c.NoneOf.Contains(found.Change.String()):
		return "the key has an excluded version"
	}
	return ""
}

// OtherVersion returns the error of a read that has found a version which the client excluded.
func OtherVersion(found string) error {
	return &rejectedError{
		kind: errConditionNotMet, text: "the key has another version", current: &Current{Omitted: true, Version: found},
	}
}

// writeIf returns a function that applies a valid write or delete if its condition holds. The function responds
// with nil or an error, and does not keep r.
func writeIf(r *KeyRequest, t coord.ValueType) coord.UpdateFunc {
	condition := r.Condition
	expiry := r.Expiry
	value := r.Value
	deletes := r.Delete
	return func(found coord.State, now time.Time) (coord.Mutation, any) {
		if why := condition.Unmet(&found); why != "" {
			return reject(&found, errConditionNotMet, why)
		}
		if deletes {
			return coord.Mutation{Kind: coord.MutationDelete}, nil
		}
		return coord.Mutation{Kind: coord.MutationSet, Value: value, Type: t, Expires: expiry.End(&found, now)}, nil
	}
}
