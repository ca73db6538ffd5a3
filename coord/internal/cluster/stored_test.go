package cluster

import (
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

func TestLastSizesExpireUnlessTheTenantIsMeasured(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var last lastSizes
		node := new(Peer)
		measure := func(id string, reported map[*Peer]coord.Usage) int64 {
			return last.exchange(&coord.Tenant{ID: id, Keyspace: id}, time.Time{}, []*Peer{node}, reported).Live
		}
		for _, id := range []string{"busy", "idle", "deleted"} {
			measure(id, map[*Peer]coord.Usage{node: {Live: 7}})
		}

		for range 3 {
			time.Sleep(45 * time.Minute)
			if got := measure("busy", map[*Peer]coord.Usage{}); got != 7 {
				t.Errorf("the silent node counts with %d bytes of the busy tenant, want 7", got)
			}
		}
		if got := measure("idle", map[*Peer]coord.Usage{}); got != 0 {
			t.Errorf("the silent node still counts with %d bytes of the idle tenant", got)
		}
		if _, kept := last.tenants["deleted"]; kept {
			t.Error("the deleted tenant is still remembered")
		}
	})
}
