package goclient

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/client"
)

func TestIncrementInAFunctionConflictsOnlyAfterARead(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, e *engine, c *client.Client) {
		for reads, want := range map[bool]int{false: 1, true: 2} {
			runs := 0
			err := c.Transact(t.Context(), func(tx *client.Tx) error {
				runs++
				if reads {
					_, _ = tx.Get("stock")
				}
				tx.Increment(client.IncrementRequest{Key: "stock", Delta: -2})
				if runs == 1 {
					e.put(t, "stock", "10")
				}
				return nil
			})
			if err != nil || runs != want {
				t.Errorf("with a read: %v; %d runs, %v, want %d", reads, runs, err, want)
			}
			holds(t, c, "stock", "8")
		}
	})
}

func TestFailedBoundInAFunctionChangesNothing(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, e *engine, c *client.Client) {
		runs := 0
		err := c.Transact(t.Context(), func(tx *client.Tx) error {
			runs++
			tx.Put("order", []byte("pear"))
			least := int64(0)
			tx.Increment(client.IncrementRequest{Key: "stock", Delta: -2, Initial: 1, Min: &least})
			least = -10
			tx.Increment(client.IncrementRequest{Key: "stock", Delta: 5, Min: &least})
			return nil
		})
		if failure, ok := errors.AsType[*client.Error](err); !ok || failure.Key != "stock" {
			t.Errorf("got %#v, want an error with the key", err)
		}
		if !errors.Is(err, client.ErrOutOfBounds) || !strings.Contains(err.Error(), `"stock"`) || runs != 1 {
			t.Errorf("%d runs, %v, want one, and an error with the key", runs, err)
		}
		holds(t, c, "order", "", "stock", "")
	})
}

func TestIncrementsInAFunctionApplyInOrder(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, e *engine, c *client.Client) {
		e.put(t, "deleted", "100")
		err := c.Transact(t.Context(), func(tx *client.Tx) error {
			tx.Put("put", []byte("5"))
			tx.Delete("deleted")
			for _, key := range []string{"put", "deleted", "twice", "twice", "z/put", "z/deleted"} {
				tx.Increment(client.IncrementRequest{Key: key, Delta: 1, Initial: 10, TTL: time.Hour})
			}
			tx.Put("z/put", []byte("0"))
			tx.Delete("z/deleted")
			entries, err := tx.List(client.Range{Prefix: "z/"})
			if len(entries) != 1 || string(entries[0].Value) != "0" {
				t.Errorf("listed %+v", entries)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		holds(t, c, "put", "6", "deleted", "11", "twice", "12", "z/put", "0", "z/deleted", "")
		for key, expires := range map[string]bool{"put": false, "deleted": true, "twice": true, "z/put": true} {
			if found, err := c.Stat(t.Context(), key); err != nil || found.ExpiresAt.IsZero() == expires {
				t.Errorf("%s expires at %v, %v", key, found.ExpiresAt, err)
			}
		}
	})
}

func TestMisusedIncrementEndsTheFunction(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, e *engine, c *client.Client) {
		for name, misuse := range map[string]func(*client.Tx){
			"get":    func(tx *client.Tx) { _, _ = tx.Get("n") },
			"list":   func(tx *client.Tx) { _, _ = tx.List(client.Range{}) },
			"tenant": func(tx *client.Tx) { tx.Increment(client.IncrementRequest{Key: "n", Tenant: "other"}) },
			"repeat": func(tx *client.Tx) { tx.Increment(client.IncrementRequest{Key: "n", IdempotencyKey: "a"}) },
		} {
			err := c.Transact(t.Context(), func(tx *client.Tx) error {
				tx.Increment(client.IncrementRequest{Key: "n", Delta: 1})
				misuse(tx)
				return nil
			})
			if !errors.Is(err, client.ErrInvalidRequest) {
				t.Errorf("%s: %v", name, err)
			}
		}
		holds(t, c, "n", "")
	})
}

func TestIncrementInAFunctionCountsOnceIfInDoubt(t *testing.T) {
	t.Parallel()
	for _, idempotent := range []bool{false, true} {
		e := newEngine(t)
		address, _ := serve(t, e, "", nil)
		c := dial(t, address, client.Options{IdempotentWrites: idempotent})
		e.after = func(string) error {
			e.after = nil
			return &coord.WriteError{Outcome: coord.InDoubt, Err: coord.ErrNoQuorum}
		}
		err := c.Transact(testContext(t), func(tx *client.Tx) error {
			tx.Increment(client.IncrementRequest{Key: "a", Delta: 1})
			tx.Increment(client.IncrementRequest{Key: "b", Delta: 1})
			return nil
		})
		if (err == nil) != idempotent {
			t.Errorf("with an idempotency key: %v; %v", idempotent, err)
		}
		holds(t, c, "a", "1", "b", "1")
	}
}
