//go:build ci || soak

package postgres

import (
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/backends/internal/sqlstore/schematest"
	"github.com/pairdb/coordinator/backends/postgrestest"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

const ignored = "ignore_startup_parameters = statement_timeout,lock_timeout,idle_in_transaction_session_timeout," +
	"default_transaction_isolation"

// No connection leaves a named statement behind, with which the next coordinator's statement would collide.
func TestSecondStartThroughLenientPooler(t *testing.T) {
	server := postgrestest.Shared(t)
	address := server.Database(t)
	pooled := server.Pooler(t, address, ignored, "default_pool_size = 1")
	for range 2 {
		must.Value(opened(t, Options{URL: pooled}).Topology(t.Context()))(t)
	}
}

// Everything works through a pooler, even with more clients than the pooler has connections.
func TestPoolerForQueries(t *testing.T) {
	server := postgrestest.Shared(t)
	address := server.Database(t)
	pooled := server.Pooler(t, address)
	var stores []*Store
	for range 3 {
		stores = append(stores, opened(t, Options{URL: pooled}))
	}
	held := must.Value(stores[0].AcquireIdentity(t.Context(), coord.AutoNodeID))(t)
	if held.Writer.ID != "coordinator-1" {
		t.Errorf("acquired %+v", held.Writer)
	}
	var group sync.WaitGroup
	for i, s := range stores {
		group.Go(func() {
			for n := range 20 {
				if err := s.MarkDirty(t.Context(), string(rune('a'+i)), []uint16{uint16(n)}); err != nil {
					t.Error(err)
					return
				}
				err := coord.ErrMigrationConflict
				for errors.Is(err, coord.ErrMigrationConflict) {
					var topology coord.Topology
					if topology, err = s.Topology(t.Context()); err == nil {
						topology.Version++
						topology.Nodes = append(topology.Nodes, coord.StorageNode{
							ID: string(rune('a'+i)) + string(rune('a'+n)), Status: coord.NodeActive,
						})
						err = s.SetTopology(t.Context(), coord.TopologyStep{Next: topology, LeastReplicas: 1})
					}
				}
				if err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	group.Wait()
	if topology := must.Value(stores[1].Topology(t.Context()))(t); topology.Version != 60 || len(topology.Nodes) != 60 {
		t.Errorf("after 60 nodes were added: version %d, %d nodes", topology.Version, len(topology.Nodes))
	}
	backlogs := must.Value(stores[2].Backlogs(t.Context()))(t)
	if len(backlogs) != 3 || backlogs[0].DirtyRanges != 20 {
		t.Errorf("after 60 ranges: %+v", backlogs)
	}
	must.Value(stores[1].CreateTenant(t.Context(), coord.TenantSpec{ID: "shop", ReplicationFactor: 3}, 0))(t)
	if !must.Value(stores[0].AcquireLease(t.Context(), "l", "c1", time.Minute))(t) ||
		must.Value(stores[1].AcquireLease(t.Context(), "l", "c2", time.Minute))(t) {
		t.Error("a lease is not the first one's alone")
	}
}

func TestSchemaMigrationsThroughPooler(t *testing.T) {
	server := postgrestest.Shared(t)
	schematest.Run(t, func(t *testing.T) schematest.Build {
		address := server.Database(t)
		return builds(t, Options{URL: server.Pooler(t, address)})
	})
}
