package goclient

import (
	"errors"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/rpc/client"
)

func TestOptionalFieldOfAnotherTypeIsRefused(t *testing.T) {
	c := inMemory(t, newEngine(t))
	ctx := t.Context()
	deletion := func(r client.Range) error { return errorOf(c.DeleteRange(ctx, r)) }
	write := func(r client.WriteRequest) error { return errorOf(c.Write(ctx, r)) }
	listing := func(tx *client.Tx) error { return errorOf(tx.List(client.Range{Prefix: []byte("a")})) }
	for want, err := range map[string]error{
		"Limit has the type int64, want int":       deletion(client.Range{Prefix: "a", Limit: int64(1)}),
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
