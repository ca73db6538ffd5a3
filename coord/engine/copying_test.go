package engine_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
)

func TestRebuildKnowsHowManyKeysItCopies(t *testing.T) {
	cluster, spare := newCluster(t, 3), newCluster(t, 1).nodes["storage-1"]
	c := cluster.start(t, "c1", func(o *engine.Options) {
		connect := o.Connect
		o.Connect = func(n coord.StorageNode) (coord.Replica, error) {
			if n.Port == 2 {
				return spare, nil
			}
			return connect(n)
		}
	})
	const keys = 100
	for i := range keys {
		put(t, c, fmt.Sprint(i), "value", coord.All)
	}
	var estimate atomic.Int64 // the first one
	spare.scan = func(ctx context.Context, r coord.ScanRequest) (coord.ScanPage, error) {
		m, _ := c.RunningMigration()
		estimate.CompareAndSwap(0, m.Total)
		return spare.Replica.Scan(ctx, r)
	}
	cluster.nodes["storage-1"].down.Store(&coord.ErrReplicaUnavailable)
	m, err := c.AddNode(t.Context(), coord.StorageNode{ID: "storage-1", Host: "127.0.0.1", Port: 2, VirtualNodes: 32})
	if err != nil {
		t.Fatal(err)
	}
	completed(t, c, m)
	if got := estimate.Load(); got != keys {
		t.Errorf("the estimate is %d keys, want %d", got, keys)
	}
}
