package pebble

import (
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// reusesBuffer is a caller that overwrites the value of a call as soon as the call has ended.
type reusesBuffer struct{}

func (reusesBuffer) Done(c *coord.Call) { clear(c.Version.Value) }

func TestPrepareOutlivesTheBufferOfAWriteInItsBatch(t *testing.T) {
	n := openTestNode(t, NodeOptions{})
	prepared := make(finished, 1)

	// Calls that arrive while the committer runs a task form the next batch.
	must.Succeed(t, n.tasks.run(t.Context(), 0, func(*criticalSection) error {
		n.Do(&coord.Call{
			Kind: coord.CallApply, Intent: coord.IntentWrite, Keyspace: "t", Key: "k",
			Version: testVersion(1, []byte("value")), Caller: reusesBuffer{},
		})
		n.Do(&coord.Call{
			Kind: coord.CallPrepare, Keyspace: "t", Key: "k", Version: testVersion(2, nil), Caller: prepared,
		})
		return nil
	}))

	if call := <-prepared; call.Err != nil || string(call.Held.Value) != "value" {
		t.Errorf("got the value %q and error %v, want the written value", call.Held.Value, call.Err)
	}
}
