package engine_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// raiseFloor makes all nodes reject proposals for a key up to the present time.
func (c *cluster) raiseFloor(t *testing.T, key string) {
	t.Helper()
	floor := coord.LowWaterMark{Range: coord.RangeOf(ring.KeyToken("shop", key)), Timestamp: time.Now().UnixNano()}
	for _, g := range c.nodes {
		if _, err := g.Replica.LowWaterMarks(t.Context(), 0, 0, []coord.LowWaterMark{floor}); err != nil {
			t.Fatal(err)
		}
	}
}

// A write at level one has reached a single replica. The others reject it, although nobody has
// changed the key since.
func TestWriteOnOneReplicaSurvivesARefusal(t *testing.T) {
	cluster := newCluster(t, 3)
	c := cluster.start(t, "c1", nil)
	for i := range 30 {
		key := fmt.Sprint("k", i)
		mustAsk(t, cluster.nodes[fmt.Sprint("storage-", i%3+1)],
			coord.Call{Kind: coord.CallApply, Intent: coord.IntentWrite, Key: key, Version: versionAt(time.Now().UnixNano(), "value")})
		cluster.raiseFloor(t, key)
		if got, err := get(t, c, key, coord.All); err != nil || got != "value" {
			t.Fatalf("%s is %q, %v", key, got, err)
		}
	}
}
