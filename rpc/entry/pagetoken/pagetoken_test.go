package pagetoken

import (
	"errors"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry/check"
)

func TestKeysTokens(t *testing.T) {
	const tenant = "m"
	for _, next := range []coord.Position{
		{Token: 7, Keyspace: "a", Key: "k"},
		{Token: 7, Keyspace: "m", Key: "k"},
		{Token: 7, Keyspace: "m", Key: ""},
		{Token: 1<<64 - 1, Keyspace: "mm", Key: "k"},
		{Token: 0, Keyspace: "z", Key: "secret"},
	} {
		token := ForKeys(&coord.KeysRequest{Tenant: tenant}, &coord.Cursor{Position: next})
		got, err := ParseKeys(&coord.KeysRequest{Tenant: tenant}, token)
		if err != nil {
			t.Fatalf("%+v: %v", next, err)
		}
		// For the keys of the tenant, the decoded position must be equivalent. It must
		// not contain anything from another tenant.
		for _, key := range []string{"", "a", "k", "l"} {
			at := coord.Position{Token: next.Token, Keyspace: tenant, Key: key}
			if (at.Compare(next) > 0) != (at.Compare(got.Position) > 0) {
				t.Errorf("%+v: key %q is on another side of %+v", next, key, got)
			}
		}
		if next.Keyspace != tenant && strings.Contains(got.Key, next.Key) {
			t.Errorf("%+v: the token carries another tenant's key", next)
		}
	}
	if token := ForKeys(&coord.KeysRequest{Tenant: tenant}, nil); token != "" {
		t.Errorf("the end of a listing has the token %q", token)
	}
	for _, bad := range []string{"!", "AA", ForTenants("m"), strings.Repeat("A", 4000)} {
		if _, err := ParseKeys(&coord.KeysRequest{Tenant: tenant}, bad); !errors.Is(err, coord.ErrInvalidRequest) {
			t.Errorf("token %q: got %v, want an invalid request", bad, err)
		}
	}
}

// An accepted page token survives decoding and encoding unchanged.
func FuzzPageTokens(f *testing.F) {
	f.Add(ForKeys(&coord.KeysRequest{Tenant: "t"}, &coord.Cursor{
		Position: coord.Position{Token: 1, Keyspace: "t", Key: "k"},
	}))
	f.Add(ForTenants("t"))
	f.Add(ForExport("t", &coord.Position{Token: 1, Keyspace: "t", Key: "k"}))
	f.Add("")
	f.Fuzz(func(t *testing.T, token string) {
		p, err := ParseKeys(&coord.KeysRequest{Tenant: "acme"}, token)
		if err == nil && p != nil && p.Compare(coord.Position{Token: p.Token}) < 0 {
			t.Errorf("page token %q gave the position %+v", token, p)
		}
		if after, err := ParseTenants(token); err == nil && after != "" && check.Tenant(after) != nil {
			t.Errorf("page token %q gave the tenant %q", token, after)
		}
		if after, err := ParseTenants(token); err == nil && after != "" {
			if again, err := ParseTenants(ForTenants(after)); err != nil || again != after {
				t.Errorf("tenant %q comes back as %q, %v", after, again, err)
			}
		}
		if keyspace, after, err := ParseExport(token); err == nil && token != "" {
			s, again, err := ParseExport(ForExport(keyspace, after))
			if err != nil || s != keyspace || *again != *after {
				t.Errorf("%q, %+v comes back as %q, %+v, %v", keyspace, after, s, again, err)
			}
		}
		if after, err := ParseKeys(&coord.KeysRequest{Tenant: "t"}, token); err == nil && after != nil {
			again, err := ParseKeys(&coord.KeysRequest{Tenant: "t"}, ForKeys(&coord.KeysRequest{Tenant: "t"}, after))
			if err != nil || *again != *after {
				t.Errorf("%+v comes back as %+v, %v", after, again, err)
			}
		}
	})
}
