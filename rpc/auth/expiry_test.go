package auth

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
)

const day = 24 * time.Hour

// issuing is a verifier with a clock that the test moves.
type issuing struct {
	*Verifier
	t   *testing.T
	now time.Time
}

func newIssuing(t *testing.T) *issuing {
	i := &issuing{t: t, now: time.Unix(1_800_000_000, 0)}
	i.Verifier = verifier(t, func() time.Time { return i.now })
	return i
}

// token returns a token that is issued now. Change is as in claims.
func (i *issuing) token(lifetime time.Duration, change ...any) string {
	i.t.Helper()
	unsigned := jwt.NewWithClaims(jwt.SigningMethodHS256,
		claims(append([]any{"nbf", i.now.Unix(), "exp", i.now.Add(lifetime).Unix()}, change...)...))
	unsigned.Header["kid"] = "HS256"
	token, err := unsigned.SignedString(secret)
	if err != nil {
		i.t.Fatal(err)
	}
	return token
}

func (i *issuing) present(token string) *Principal {
	i.t.Helper()
	p, err := i.Verify(token)
	if err != nil {
		i.t.Fatal(err)
	}
	return p
}

func (i *issuing) expect(lifetimes ...time.Duration) {
	i.t.Helper()
	var got []time.Duration
	for _, e := range i.Expiries() {
		got = append(got, e.Lifetime)
	}
	if fmt.Sprint(got) != fmt.Sprint(lifetimes) {
		i.t.Errorf("the lifetimes are %v, want %v", got, lifetimes)
	}
}

func TestOldTokenIsListedWhileItIsUsed(t *testing.T) {
	i := newIssuing(t)
	old := i.token(2 * day)
	renewed := i.token(9 * day)
	connection := i.present(old)
	for range 3 {
		i.now = i.now.Add(inUse - time.Second)
		if err := i.StillValid(connection, old); err != nil {
			t.Fatal(err)
		}
		i.present(renewed)
		i.expect(2 * day)
	}
	i.now = i.now.Add(inUse + time.Second)
	i.present(renewed)
	i.expect(9 * day)
	i.now = i.now.Add(inUse + time.Second)
	i.expect()
}

func TestOnlyValidLongLivedTokensAreListed(t *testing.T) {
	i := newIssuing(t)
	i.present(i.token(day))
	i.present(i.token(time.Hour, "nbf", nil))
	if _, err := i.Verify(i.token(9*day, "aud", "other")); err == nil {
		t.Error("the token is accepted")
	}
	i.expect()
	i.present(i.token(time.Hour, "iat", i.now.Add(-3*day).Unix(), "roles", AdminRole, "tenant_id", []string{"a", "b"}))
	i.present(i.token(2*day, "nbf", nil, "sub", "x"+strings.Repeat("é", 100)))
	all := i.Expiries()
	if len(all) != 2 || all[0].Holder != (Holder{"someone", AdminRole, "a,b"}) ||
		!all[0].Expires.Equal(i.now.Add(time.Hour)) ||
		all[1].Subject != "x"+strings.Repeat("é", 31) {
		t.Errorf("got %+v", all)
	}
}

func TestHoldersThatExpireFirstAreKept(t *testing.T) {
	i := newIssuing(t)
	var want []time.Duration
	for n := range 3 * maxHolders {
		i.present(i.token(time.Duration(2+n*7%(3*maxHolders))*day, "sub", fmt.Sprint(n)))
		want = append(want, time.Duration(2+n)*day)
	}
	i.expect(want[:maxHolders]...)
	i.now = i.now.Add(inUse + time.Second)
	i.present(i.token(1000 * day))
	i.expect(1000 * day)
}
