package pebble

import (
	"bytes"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/coord"
)

// Pebble keeps n nested range deletions of a memtable as n*n/2 fragments on the heap.
func TestRangeDeletionsDoNotOverlap(t *testing.T) {
	n, deletions, deletedUpTo := openTestNode(t, NodeOptions{}), 0, []byte(nil)
	now := time.Duration(0)
	change := func() error {
		b := n.newBatch()
		defer b.Close()
		now += coord.ChangeMemory / 2
		n.changes.add(b, &coord.Position{Keyspace: "t", Key: "k"}, &coord.Head{Timestamp: 1})
		n.changes.trim(b, now)
		for r := b.Reader(); len(r) > 0; {
			if kind, start, end, _, _ := r.Next(); kind == pebble.InternalKeyKindRangeDelete {
				if bytes.Compare(start, deletedUpTo) < 0 {
					t.Errorf("a deletion begins at %x, and an earlier one ended at %x", start, deletedUpTo)
				}
				deletions, deletedUpTo = deletions+1, bytes.Clone(end)
			}
		}
		defer n.changes.publish()
		return b.commit()
	}
	run := func(do func() error) {
		t.Helper()
		if err := n.run(t.Context(), 0, do); err != nil {
			t.Fatal(err)
		}
	}
	for range 2 {
		run(func() error { return n.watch("t") })
		for i := range 12 {
			if run(change); i == 5 {
				n = reopen(t, n)
			}
		}
		n.changes.keyspaces["t"].asked = time.Time{} // The watch ends.
		run(change)
		if last, err := n.lastChange("t", 0, n.changes.last); last != 0 || err != nil {
			t.Errorf("change %d outlives the watch, error %v", last, err)
		}
	}
	if deletions < 10 {
		t.Errorf("only %d deletions were seen", deletions)
	}
}
