//go:build !race

// The race detector makes pools drop their items at random, so allocations are counted without it.

package pebble

import (
	"fmt"
	"testing"

	"github.com/pairdb/coordinator/coord"
)

type ignored struct{}

func (ignored) Done(*coord.Call) {}

// TestAllocations limits what a call may allocate: nothing for a cached head, the copy of the
// value for a cached read, and little for an apply that is alone in its batch.
func TestAllocations(t *testing.T) {
	n := openTestNode(t, NodeOptions{})
	mustApply(t, n, "k", testVersion(1, []byte("value")))
	call := coord.Call{Keyspace: "t", Key: "k", Token: plainToken("t", "k"), Caller: ignored{}}
	for kind, most := range map[coord.CallKind]float64{coord.CallHead: 1, coord.CallRead: 2} {
		call.Kind = kind
		if allocs := testing.AllocsPerRun(1000, func() { n.Do(&call) }); allocs > most {
			t.Errorf("a cached %s allocates %v times, at most %v are allowed", kind, allocs, most)
		}
	}
	const most = 20
	done := make(finished, 1)
	call.Kind = coord.CallApply
	call.Intent = coord.IntentRepair
	call.Caller = done
	call.Version = testVersion(1, []byte("value"))
	allocs := testing.AllocsPerRun(1000, func() {
		call.Version.Timestamp++
		n.Do(&call)
		<-done
	})
	if call.Err != nil || allocs > most {
		t.Errorf("an apply alone in its batch allocates %v times, at most %d are allowed; error %v",
			allocs, most, call.Err)
	}
	t.Logf("an apply alone in its batch allocates %v times", allocs)
}

// A cached key of a brief listing needs memory of its own only for its value.
func TestAllocationsOfAScanByName(t *testing.T) {
	const keys = 1000
	n := openTestNode(t, NodeOptions{})
	for i := range keys {
		mustApply(t, n, fmt.Sprint("key", i), testVersion(1, []byte("value")))
	}
	for valueBytes, perKey := range map[int]float64{0: 0.1, 1 << 20: 1.1} {
		req := byName()
		req.Brief = true
		req.ValueBytes = valueBytes
		allocs := testing.AllocsPerRun(20, func() {
			if page, err := ask(t, n, req); err != nil || len(page.Items) != keys {
				t.Fatalf("%d items, error %v", len(page.Items), err)
			}
		})
		if allocs > (perKey+0.2)*keys {
			t.Errorf("with %d bytes for values, %d keys need %v allocations, want %v for each",
				valueBytes, keys, allocs, perKey)
		}
	}
}
