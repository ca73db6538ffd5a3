package goclient

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
)

func TestGetManyRefusesWhatOneRequestCannotRead(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, _ *engine, c *client.Client) {
		for count, nameBytes := range map[int]int{coord.MaxReadKeys + 1: 6, 12_000: coord.MaxKeyBytes} {
			keys := make([]string, count)
			for i := range keys {
				keys[i] = fmt.Sprintf("%0*d", nameBytes, i)
			}
			if _, err := c.GetMany(t.Context(), keys); !errors.Is(err, client.ErrInvalidRequest) {
				t.Errorf("%d keys of %d bytes: %.200v", count, nameBytes, err)
			}
		}
	})
}

func TestTxGetManySeesStoredValuesAndOwnChangesInOneRequest(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, e *engine, c *client.Client) {
		for key, value := range map[string]string{"stored": "1", "empty": "", "put": "old", "deleted": "old"} {
			e.put(t, key, value)
		}
		reads := 0
		e.before = func(_, _ bool, _ string) error { reads++; return nil }
		must.Succeed(t, c.Transact(t.Context(), func(tx *client.Tx) error {
			tx.Put("put", []byte("new"))
			tx.Delete("deleted")
			for range 2 {
				got, err := tx.GetMany([]string{"stored", "empty", "absent", "put", "deleted", "stored"})
				if fmt.Sprintf("%s", got) != "map[empty: put:new stored:1]" || err != nil || reads != 1 {
					t.Errorf("got %q and %v after %d requests", got, err, reads)
				}
			}
			return nil
		}))
	})
}

func TestChangeAfterTxGetManyRunsTheFunctionAgain(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, e *engine, c *client.Client) {
		e.put(t, "a", "1")
		changed := []string{"a", "b", "other"}
		var seen []string
		err := c.Transact(t.Context(), func(tx *client.Tx) error {
			got, err := tx.GetMany([]string{"a", "b"})
			e.put(t, changed[len(seen)], "2")
			seen = append(seen, fmt.Sprintf("%s", got))
			tx.Put("result", nil)
			return err
		})
		if err != nil || fmt.Sprint(seen) != "[map[a:1] map[a:2] map[a:2 b:2]]" {
			t.Errorf("the runs saw %v, and the error is %v", seen, err)
		}
	})
}

func TestTxGetManyFetchesOmittedValues(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, e *engine, c *client.Client) {
		large := strings.Repeat("x", 2<<20+1) // A response has room for only one.
		e.put(t, "a", large)
		e.put(t, "b", large)
		must.Succeed(t, c.Transact(t.Context(), func(tx *client.Tx) error {
			got, err := tx.GetMany([]string{"a", "b"})
			if string(got["a"]) != large || string(got["b"]) != large {
				t.Errorf("got %.9q", got)
			}
			return err
		}))
	})
}

func TestTxGetManyRefusesAComputedKey(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, _ *engine, c *client.Client) {
		for _, compute := range []func(*client.Tx){
			func(tx *client.Tx) { tx.Increment(client.IncrementRequest{Key: "b", Delta: 1}) },
			func(tx *client.Tx) { tx.Patch(countView("b")) },
		} {
			err := c.Transact(t.Context(), func(tx *client.Tx) error {
				compute(tx)
				_, _ = tx.GetMany([]string{"a", "b"}) // Even an ignored error ends the transaction.
				return nil
			})
			if !errors.Is(err, client.ErrInvalidRequest) {
				t.Errorf("got %v, want an invalid request", err)
			}
			holds(t, c, "b", "")
		}
	})
}
