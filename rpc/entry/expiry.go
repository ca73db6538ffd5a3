package entry

import (
	"math"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry/check"
)

// MaxExpiresAt is the latest expiry that can be stored, in Unix milliseconds. That time lies in the year 2262.
const MaxExpiresAt = math.MaxInt64 / int64(time.Millisecond)

// Expiry says when a written value expires. The zero Expiry is never.
//
// An Expiry that was made from invalid fields carries the error, so that only its own operation of a batch fails.
type Expiry struct {
	Kind ExpiryKind
	Time time.Duration

	seconds int64 // seconds is Time, if the client has sent seconds. Fingerprints tell the two forms apart.
	invalid error
}

// ExpiryKind selects the meaning of an Expiry.
type ExpiryKind uint8

// The kinds of expiries.
const (
	ExpiryNever ExpiryKind = iota
	ExpiryAfter            // Expiry.Time counts from the write.
	ExpiryAt               // Expiry.Time counts from 1970.
	ExpiryKeep             // The new value gets the expiry of the old value.
)

// ExpiryOf returns the expiry that a message asks for.
func ExpiryOf(m interface {
	GetTtlSeconds() int64
	GetKeepTtl() bool
	GetExpiresAtMs() int64
}) Expiry {
	return AfterSeconds(m.GetTtlSeconds()).Or(m.GetKeepTtl(), m.GetExpiresAtMs())
}

// AfterSeconds returns the expiry for the field ttl_seconds, in which 0 means never.
func AfterSeconds(seconds int64) Expiry {
	if seconds == 0 {
		return Expiry{}
	}
	ttl, err := check.TTL(seconds)
	return Expiry{ExpiryAfter, ttl, seconds, err}
}

// Or combines a time to live with the fields keep_ttl and expires_at_ms. At most one of the three may be set.
func (e Expiry) Or(keep bool, atMs int64) Expiry {
	if !keep && atMs == 0 {
		return e
	}
	switch {
	case e.Kind != ExpiryNever || (keep && atMs != 0):
		e.invalid = check.Invalid("several of a TTL, keep_ttl and expires_at_ms are set, want one of them")
	case keep:
		e.Kind = ExpiryKeep
	case atMs < 0 || atMs > MaxExpiresAt:
		e.invalid = check.Invalid("expires_at_ms is %d, want 0 (see ttl_seconds) to %d", atMs, MaxExpiresAt)
	default:
		e.Kind = ExpiryAt
		e.Time = time.Duration(atMs) * time.Millisecond
	}
	return e
}

// IsPlain reports whether a write can set the expiry without a round of consensus.
func (e Expiry) IsPlain() bool { return e.Kind <= ExpiryAfter && e.Time <= check.MaxTTL }

// End returns coord.Mutation.Expires for a value that replaces found now. A time beyond MaxExpiresAt is capped.
func (e Expiry) End(found *coord.State, now time.Time) int64 {
	switch {
	case e.Kind == ExpiryKeep && found.Exists:
		return found.Expires
	case e.Kind == ExpiryAfter:
		return e.endFrom(now.UnixNano())
	case e.Kind == ExpiryAt:
		return e.endFrom(0)
	}
	return 0
}

// endFrom adds e.Time to a time in Unix nanoseconds, up to MaxExpiresAt.
func (e Expiry) endFrom(start int64) int64 {
	longest := MaxExpiresAt*int64(time.Millisecond) - start // Capping the sum instead would let it overflow.
	end := start + min(int64(e.Time), longest)
	return max(end, 1) // 0 would mean never.
}

// timeIf returns e.Time if the expiry is of the given kind, and 0 otherwise.
func (e Expiry) timeIf(kind ExpiryKind) time.Duration {
	if e.Kind != kind {
		return 0
	}
	return e.Time
}

// Milliseconds converts Unix nanoseconds to Unix milliseconds. 0, which means no expiry, stays 0.
func Milliseconds(expires int64) int64 { return expires / int64(time.Millisecond) }
