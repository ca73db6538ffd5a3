package auth

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestInvalidGrants(t *testing.T) {
	v := verifier(t, nil)
	good := []string{"acme:read:a"}
	cases := [][]any{
		{"grants", good, "tenant_id", "acme"}, {"grants", good, "tenant_id", []string{}},
		{"grants", []string{}, "tenant_id", "acme"}, {"grants", json.RawMessage("null"), "tenant_id", "acme"},
		{"grants", good, "roles", AdminRole}, {"grants", good[0]}, {"grants", []int{1}},
	}
	for _, grant := range []string{
		"", "acme", "acme:read", ":read:a", "acme:READ:a", "acme::a", "a\n:read:", "acme:read:\x00", "acme:read:\x01db",
		"acme:read:" + strings.Repeat("a", 1025),
	} {
		cases = append(cases, []any{"grants", []string{good[0], grant}})
	}
	verify := func(change ...any) error {
		c := claims(append([]any{"tenant_id", nil}, change...)...)
		_, err := v.Verify(sign(t, "HS256", map[string]any{"kid": "HS256"}, c, secret))
		return err
	}
	if err := verify("grants", good, "roles", MonitorRole); err != nil {
		t.Fatal(err)
	}
	for _, change := range cases {
		if verify(change...) == nil {
			t.Errorf("a token with %q is valid", change)
		}
	}
}

func TestCovers(t *testing.T) {
	r, err := NewRights(nil, []string{"a:write:user:1:", "b:read:", "*:read:public/"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		tenant, name string
		read, write  bool
	}{
		{"a", "user:1:", true, true}, {"a", "user:1:x", true, true}, {"a", "user:1", false, false},
		{"b", "user:1:x", true, false}, {"c", "public/x", true, false}, {"ab", "user:1:", false, false},
	} {
		if r.Covers(c.tenant, c.name, false) != c.read || r.Covers(c.tenant, c.name, true) != c.write {
			t.Errorf("want %+v", c)
		}
	}
}
