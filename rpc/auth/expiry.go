package auth

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/golang-jwt/jwt/v5"
)

const (
	// shortLived is the longest lifetime of a token that Verifier.Expiries leaves out of its list of expiring tokens.
	// People use such tokens for a session, and programs renew them without help.
	shortLived = 24 * time.Hour
	// A token counts as in use for the duration inUse after its last recorded use.
	// A use is recorded once per noteInterval.
	inUse        = 15 * time.Minute
	noteInterval = time.Minute
	// Verifier.Expiries lists at most maxHolders users of tokens. Each listed claim is cut to maxHolderBytes.
	maxHolders     = 100
	maxHolderBytes = 64
)

// Term says when a token expires.
type Term struct {
	Expires time.Time
	// Lifetime is the time from the claim iat or nbf to exp.
	// If both claims are missing, Lifetime is the longest Duration.
	Lifetime time.Duration
}

// ReadTerm returns when a token expires, without verifying the token. A client uses ReadTerm on its own token.
func ReadTerm(token string) (Term, error) {
	claims := jwt.MapClaims{}
	if _, _, err := jwt.NewParser().ParseUnverified(token, claims); err != nil {
		return Term{}, ErrMalformed
	}
	return termOf(claims)
}

func termOf(claims jwt.MapClaims) (Term, error) {
	expires, err := claims.GetExpirationTime()
	if err != nil || expires == nil {
		return Term{}, ErrClaims
	}
	issued, _ := claims.GetIssuedAt() // An invalid claim counts as absent.
	begins, _ := claims.GetNotBefore()
	if start := cmp.Or(issued, begins); start != nil {
		return Term{expires.Time, expires.Sub(start.Time)}, nil
	}
	return Term{expires.Time, math.MaxInt64}, nil
}

// longLived reports whether the token lives longer than shortLived, so that a person probably has to renew the token.
func (t Term) longLived(now time.Time) bool {
	if t.Lifetime == math.MaxInt64 {
		return t.Expires.Sub(now) > shortLived
	}
	return t.Lifetime > shortLived
}

// Holder identifies who uses a token, by the claims that stay the same when the token is renewed.
// The strings are valid UTF-8, and may be empty or truncated.
type Holder struct {
	Subject string
	Role    string // Role is one of Roles, or empty.
	Tenants string // Tenants is a comma-separated list.
}

func (p *Principal) holder() Holder {
	short := func(s string) string { return strings.ToValidUTF8(s[:min(len(s), maxHolderBytes)], "") }
	h := Holder{Subject: short(p.Subject), Tenants: short(strings.Join(p.tenants, ","))}
	if i := slices.IndexFunc(Roles(), p.Has); i >= 0 {
		h.Role = Roles()[i]
	}
	return h
}

// Expiry describes the earliest-expiring token that one user or program (a Holder) uses.
type Expiry struct {
	Holder
	Term
	noted time.Time
}

func (e Expiry) stale(now time.Time) bool { return now.Sub(e.noted) > inUse }

// Expiries lists the holders of tokens that live for more than a day, and were accepted in
// the last 15 minutes. The list has at most the 100 tokens that expire first, in order of expiry.
func (v *Verifier) Expiries() []Expiry { return v.expiries.list(v.now()) }

// expiries remembers the long-lived tokens in use.
type expiries struct {
	mu      sync.Mutex
	holders map[Holder]Expiry
}

// use records that a token was accepted. Most calls cost only one atomic load.
func (x *expiries) use(p *Principal, now time.Time) {
	if !p.longLived {
		return
	}
	interval := now.Unix() / int64(noteInterval/time.Second)
	if p.noted.Load() != interval && p.noted.Swap(interval) != interval {
		x.note(Expiry{p.holder(), p.term, now})
	}
}

func (x *expiries) note(e Expiry) {
	x.mu.Lock()
	defer x.mu.Unlock()
	// If a holder uses both an old token and its renewal, the old token stays listed until it is no longer in use.
	if old, ok := x.holders[e.Holder]; ok && old.Expires.Before(e.Expires) && !old.stale(e.noted) {
		return
	}
	x.holders[e.Holder] = e
	if len(x.holders) <= maxHolders {
		return
	}
	last := e
	for _, other := range x.holders {
		if other.stale(e.noted) {
			last = other
			break
		}
		if other.Expires.After(last.Expires) {
			last = other
		}
	}
	delete(x.holders, last.Holder)
}

func (x *expiries) list(now time.Time) []Expiry {
	x.mu.Lock()
	defer x.mu.Unlock()
	maps.DeleteFunc(x.holders, func(_ Holder, e Expiry) bool { return e.stale(now) })
	return slices.SortedFunc(maps.Values(x.holders), func(a, b Expiry) int { return a.Expires.Compare(b.Expires) })
}
