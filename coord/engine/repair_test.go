package engine_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// Each node responds for a different number of spans, as nodes with many tenants do.
func TestRepairWithSumsInParts(t *testing.T) {
	cluster := newCluster(t, 5)
	for i := range len(cluster.nodes) {
		g := cluster.nodes[fmt.Sprint("storage-", i+1)]
		g.sums = func(ctx context.Context, r coord.ChecksumRequest) ([]coord.SpanChecksums, error) {
			r.Spans = r.Spans[:min(len(r.Spans), i+1)]
			return g.Replica.Checksums(ctx, r)
		}
	}
	c := cluster.start(t, "c1", nil)
	loser, lost := cluster.nodes["storage-3"], map[string]coord.Head{}
	for i := range 100 {
		key := fmt.Sprint(i)
		put(t, c, key, "value", coord.All)
		if head := held(t, loser, key); head.Exists() {
			lost[key] = head
			done := make(calls, 1)
			loser.Do(&coord.Call{Kind: coord.CallDrop, Keyspace: "shop", Key: key, Token: ring.KeyToken("shop", key), Version: coord.Version{Head: head}, Caller: done})
			if call := <-done; call.Err != nil {
				t.Fatal(call.Err)
			}
		}
	}
	var progress coord.RepairProgress
	err := c.Repair(t.Context(), coord.RepairRequest{Span: ring.Everything()}, func(p coord.RepairProgress) { progress = p })
	if err != nil || progress.Skipped != 0 || progress.Compared != progress.Spans || len(lost) == 0 {
		t.Fatalf("%d keys were lost: %+v, error %v", len(lost), progress, err)
	}
	for key, want := range lost {
		if got := held(t, loser, key); got.Compare(&want) != 0 {
			t.Errorf("key %s was not repaired", key)
		}
	}
}
