package goclient

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
)

func TestOptionalFieldOfAnotherTypeIsRefused(t *testing.T) {
	c := inMemory(t, newEngine(t))
	ctx := t.Context()
	deletion := func(r client.Range) error { return errorOf(c.DeleteRange(ctx, r)) }
	write := func(r client.WriteRequest) error { return errorOf(c.Write(ctx, r)) }
	listing := func(tx *client.Tx) error { return errorOf(tx.List(client.Range{Prefix: []byte("a")})) }
	for want, err := range map[string]error{
		"Limit has the type string, want int":      deletion(client.Range{Prefix: "a", Limit: "1"}),
		"Limit has the type time.Duration":         deletion(client.Range{Prefix: "a", Limit: time.Second}),
		"Limit is 1.5, want a whole number":        deletion(client.Range{Prefix: "a", Limit: 1.5}),
		"Limit is 4294967295, want a whole number": deletion(client.Range{Prefix: "a", Limit: ^uint32(0)}),
		"End has the type int32, want string":      deletion(client.Range{Prefix: "a", End: 'b'}),
		"End has the type *string, want string":    deletion(client.Range{Prefix: "a", End: (*string)(nil)}),
		"Prefix has the type []uint8, want string": c.Transact(ctx, listing),
		"TTL has the type int, want time.Duration": write(client.WriteRequest{Key: "k", TTL: 60}),
		"IfVersion has the type int, want string":  write(client.WriteRequest{Key: "k", IfVersion: 1}),
	} {
		if !errors.Is(err, client.ErrInvalidRequest) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

type (
	namedText  string
	namedCount int16
)

func TestLimitMayBeAnyWholeNumber(t *testing.T) {
	c := inMemory(t, newEngine(t))
	for _, limit := range []any{int8(1), int32(1), int64(1), uint(1), uint64(1), namedCount(1), 1e0} {
		must.Succeed(t, c.PutMany(t.Context(), map[string][]byte{"a/1": []byte(`{"n":1}`), "a/2": []byte(`{"n":1}`)}))
		if deleted, err := c.DeleteRange(t.Context(), client.Range{Prefix: "a/", Limit: limit}); deleted != 1 {
			t.Errorf("%T: %d keys were deleted, with the error %v", limit, deleted, err)
		}
	}
}

func TestZeroOfAnyTypeWidensNoDeletion(t *testing.T) {
	c := inMemory(t, newEngine(t))
	selection := client.Selection{Prefix: "a/", Where: client.Where{"n": 1}, Scan: true, Limit: uint8(0)}
	for _, err := range []error{
		errorOf(c.DeleteRange(t.Context(), client.Range{Prefix: "a/", Limit: int32(0)})),
		errorOf(c.DeleteRange(t.Context(), client.Range{Prefix: "a/", End: namedText("")})),
		errorOf(c.DeleteWhere(t.Context(), selection)),
	} {
		if !errors.Is(err, client.ErrInvalidRequest) || !strings.Contains(err.Error(), "give it a value") {
			t.Errorf("got %v, want a refusal of the zero", err)
		}
	}
}

func TestOptionalTextMayHaveANamedType(t *testing.T) {
	c := inMemoryWith(t, plain{coordinators[0]}, client.Options{Tenant: newTenant(t)})
	write := client.WriteRequest{Key: "a/1", Value: []byte("{}")}
	write.IfVersion = namedText(must.Value(c.Write(t.Context(), write))(t).Version)
	must.Value(c.Write(t.Context(), write))(t)
	if _, err := c.Write(t.Context(), write); !errors.Is(err, client.ErrConditionNotMet) {
		t.Errorf("with an outdated version: %v", err)
	}

	if n, err := c.Count(t.Context(), client.Query{Prefix: "a/", Keys: []namedText{"a/1", "a/2"}}); n != 1 {
		t.Errorf("%d of the keys were found, with the error %v", n, err)
	}
	if n, err := c.DeleteRange(t.Context(), client.Range{Prefix: namedText("a/"), End: namedText("a/2")}); n != 1 {
		t.Errorf("%d keys were deleted, with the error %v", n, err)
	}
}

func TestBareNilInAConditionIsRefused(t *testing.T) {
	c := inMemory(t, newEngine(t))
	for _, value := range []any{nil, (*string)(nil), []string(nil), client.Where(nil)} {
		where := client.Where{"token": value}
		patch := client.PatchRequest{Key: "k", Where: where, Set: map[string]any{"a": 1}}
		for _, err := range []error{
			errorOf(c.Count(t.Context(), client.Query{Where: where, Scan: true})), errorOf(c.Patch(t.Context(), patch)),
		} {
			if !errors.Is(err, client.ErrInvalidRequest) || !strings.Contains(err.Error(), `client.Where{"=": nil}`) {
				t.Errorf("%#v: %v", value, err)
			}
		}
	}
}
