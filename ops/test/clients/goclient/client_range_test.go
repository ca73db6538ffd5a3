package goclient

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/tier"
	"github.com/pairdb/coordinator/rpc/client"
)

func TestChangeInAListedRangeRunsTheFunctionAgain(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, e *engine, c *client.Client) {
		e.put(t, "d/2", "")
		changes := []client.Step{
			writeStep("d/1", "x"), writeStep("d/1", "y"), {Kind: client.StepDelete, Key: "d/1"}, writeStep("d/3", ""),
		}
		var seen []string
		err := c.Transact(t.Context(), func(tx *client.Tx) error {
			var found []client.Entry
			for range 20 { // A repeated range counts once towards the limit.
				var err error
				if found, err = tx.List(client.Range{Prefix: "d/", Limit: 1}); err != nil {
					return err
				}
			}
			commit(t, c, client.TransactRequest{Then: changes[len(seen):][:1]})
			seen = append(seen, found[0].Key+string(found[0].Value))
			tx.Put("first", []byte(found[0].Key))
			return nil
		})
		if err != nil || fmt.Sprint(seen) != "[d/2 d/1x d/1y d/2]" {
			t.Errorf("%v, %v", seen, err)
		}
	})
}

func TestAtomicListingFetchesOmittedValues(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, e *engine, c *client.Client) {
		large := strings.Repeat("x", 2<<20)
		e.put(t, "a", large)
		e.put(t, "b", large)
		read := client.Step{Kind: client.StepReadRange, Values: true}
		if !commit(t, c, client.TransactRequest{Then: []client.Step{read}}).Results[0].Entries[1].Omitted {
			t.Fatal("no value is omitted")
		}
		got, err := collect(t.Context(), c, client.ListRequest{Atomic: true, Values: true})
		if err != nil || strings.Join(got, "") != "a"+large+"b"+large {
			t.Errorf("%.9q, %v", got, err)
		}
	})
}

func TestLargeRangeThatKeepsChangingIsRefused(t *testing.T) {
	tier.Long(t)
	inVirtualTime(t, func(t *testing.T, e *engine, c *client.Client) {
		large := strings.Repeat("x", 2<<20)
		e.put(t, "a", large)
		e.put(t, "b", large)
		runs := 0
		err := c.Transact(t.Context(), func(tx *client.Tx) error {
			runs++
			tx.Put("0", nil) // This key takes the place of b, which is listed, but not fetched yet.
			if _, err := tx.List(client.Range{Limit: 2}); err != nil {
				return err
			}
			e.put(t, "b", large)
			_, err := tx.Get("b")
			return err
		})
		if !errors.Is(err, client.ErrInvalidRequest) || !strings.Contains(err.Error(), "4 MiB") || runs != 3 {
			t.Errorf("after %d runs: %v", runs, err)
		}
	})
}

func TestCacheSeesOwnRangeDeletion(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, e *engine, c *client.Client) {
		e.put(t, "a/1", "1")
		cache := c.Cache(client.CacheOptions{Prefix: "a/"})
		defer cache.Close()
		for cache.Age() > time.Minute {
			time.Sleep(time.Second)
		}
		remove := client.Step{Kind: client.StepDeleteRange, Range: client.Range{Prefix: "a"}}
		commit(t, c, client.TransactRequest{Then: []client.Step{remove}})
		if value, err := cache.Get(t.Context(), "a/1"); !errors.Is(err, client.ErrKeyNotFound) {
			t.Errorf("%q, %v", value, err)
		}
	})
}

// withFailingPages stores seven keys, and returns a client that lists two at a time. The given pages fail.
func withFailingPages(t *testing.T, e *engine, failing ...int) *client.Client {
	l := &listings{engine: e}
	c := inMemory(t, l)
	for i := range 7 {
		e.put(t, fmt.Sprint("k", i), "v")
	}
	l.reset(func(n int, r *coord.KeysRequest) error {
		r.Limit = 2
		if slices.Contains(failing, n) {
			return coord.ErrTenantNotFound
		}
		return nil
	})
	return c
}

func TestDeleteRangeContinues(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, e *engine, _ *client.Client) {
		c := withFailingPages(t, e, 1, 3)
		if _, err := c.DeleteRange(t.Context(), client.Range{Limit: 1}); !errors.Is(err, client.ErrInvalidRequest) {
			t.Errorf("without bounds: %v", err)
		}
		for _, want := range []string{"0 not_applied", "2 in_doubt", "5 ", "0 "} {
			n, err := c.DeleteRange(t.Context(), client.Range{Prefix: "k"})
			failed := new(client.Error)
			errors.As(err, &failed)
			if fmt.Sprint(n, " ", failed.Outcome) != want {
				t.Errorf("%d, %v, want %s", n, err, want)
			}
		}
	})
}

func TestDeleteRangeWithALimitIsOneTransaction(t *testing.T) {
	for reverse, left := range map[bool]string{false: "k4", true: "k0"} {
		inVirtualTime(t, func(t *testing.T, e *engine, c *client.Client) {
			for i := range 5 {
				e.put(t, fmt.Sprint("k", i), "v")
			}
			before := e.Locks.Stats().Committed
			n := must.Value(c.DeleteRange(t.Context(), client.Range{Prefix: "k", Reverse: reverse, Limit: 4}))(t)
			if commits := e.Locks.Stats().Committed - before; n != 4 || commits != 1 {
				t.Errorf("%d transactions have deleted %d keys, want one for all 4", commits, n)
			}
			for key := range c.Keys(t.Context(), "k") {
				if key != left {
					t.Errorf("%s is left, want only %s", key, left)
				}
			}
		})
	}
}

func TestRangesOnTheCommandLine(t *testing.T) {
	t.Parallel()
	e := newEngine(t)
	for _, key := range []string{"a/1", "a/2", "b", "c", "d"} {
		e.put(t, key, "v")
	}
	run := commandLine(t, e)
	run("keys -atomic -reverse -after c -limit 2 -values", "", 0, "b\tv\na/2\tv\n", "")
	run("transact -", `{"compare": [{"range": {"prefix": "b/"}, "absent": true}], "then": [
		{"kind": "read_range", "range": {"limit": 1}, "include_values": true},
		{"kind": "delete_range", "range": {"prefix": "a/"}}, {"kind": "read_range", "range": {"end": "d"}}]}`,
		0, "read 1 key\n  a/1 = v\ndeleted 2 keys, up to a/2\nread 2 keys\n  b\n  c\n", "")
	run("transact -", `{"compare": [{"lease": "l", "fencing_token": "7"}]}`, 4, "", "does not hold")
	run("transact -", `{"compare": [{"lease": "l", "key": "b", "present": true}]}`, 1, "", "INVALID_REQUEST")
	run("delete b d -if-version 1-1", "", 2, "", "several keys")
	run("delete c ''", "", 2, "", "is empty")
	run("delete b d b", "", 0, "deleted 2 keys\n", "")
	run("keys -atomic", "", 0, "c\n", "")
}
