package pebble

import (
	"errors"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

// The node ends a log that nobody reads. If the end stayed in memory, a restart would bring the log back with a hole.
func TestEndedChangeLogStaysEndedAfterARestart(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := openTestNode(t, NodeOptions{})
		prepare := func(key string) {
			call := &coord.Call{
				Kind: coord.CallPrepare, Intent: coord.IntentWrite, Keyspace: "t", Key: key,
				Version: testVersion(1, nil),
			}
			if err := do(n, call).Err; err != nil {
				t.Fatal(err)
			}
		}
		req := coord.ChangesRequest{Keyspace: "t", Limit: 10}
		start, err := ask(t, n, req)
		if err != nil {
			t.Fatal(err)
		}
		prepare("a")

		time.Sleep(coord.ChangeMemory + time.Minute)
		prepare("b") // The stored bound of the promises covers this ballot, so the batch needs no commit.
		mustApply(t, n, "k", testVersion(time.Now().UnixNano(), []byte("value")))
		n = reopen(t, n)

		req.After = start.Next
		page, err := ask(t, n, req)
		if !errors.Is(err, coord.ErrChangesForgotten) {
			t.Errorf("got %d changes and error %v, want %v", len(page.Changes), err, coord.ErrChangesForgotten)
		}
	})
}
