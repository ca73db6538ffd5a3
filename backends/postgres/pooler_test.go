//go:build ci || soak

package postgres

import (
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/backends/internal/sqlstore/schematest"
	"github.com/pairdb/coordinator/backends/postgrestest"
	"github.com/pairdb/coordinator/coord"
)

// Open rejects a pooler's address for the session, whether the pooler rejects unknown
// settings or ignores them.
func TestPoolerIsRejected(t *testing.T) {
	server := postgrestest.Shared(t)
	address := server.Database(t)
	ignored := "ignore_startup_parameters = statement_timeout,lock_timeout,idle_in_transaction_session_timeout,idle_session_timeout," +
		"default_transaction_isolation,tcp_keepalives_idle,tcp_keepalives_interval,tcp_keepalives_count,tcp_user_timeout"
	for what, settings := range map[string][]string{"strict": nil, "lenient": {ignored}, "of sessions": {"pool_mode = session"}} {
		pooled := server.Pooler(t, address, settings...)
		s, err := Open(t.Context(), Options{URL: pooled})
		if err == nil {
			closed(t, s)
			t.Errorf("%s: it was opened", what)
			continue
		}
		if errors.Is(err, coord.ErrMetadataUnavailable) || !strings.Contains(err.Error(), "session_url") || !strings.Contains(err.Error(), "pooler") {
			t.Errorf("%s: got %v, want a plain error that says what to do", what, err)
		}
		wantNoSecret(t, err)
	}
}

// With the server's own address for the session, everything works through a pooler, even
// with more clients than the pooler has connections.
func TestPoolerForQueries(t *testing.T) {
	server := postgrestest.Shared(t)
	address := server.Database(t)
	pooled := server.Pooler(t, address)
	var stores []*Store
	for range 3 {
		stores = append(stores, opened(t, Options{URL: pooled, SessionURL: address}))
	}
	held := must(stores[0].AcquireIdentity(t.Context(), coord.AutoNodeID))(t)
	if held.Writer.ID != "coordinator-1" {
		t.Errorf("acquired %+v", held.Writer)
	}
	changes := listen(t, stores[0])
	records := openedIdempotency(t, Options{URL: pooled}, IdempotencyOptions{})
	var group sync.WaitGroup
	for i, s := range stores {
		group.Go(func() {
			for n := range 20 {
				attempt := coord.AttemptID{byte(i), byte(n)}
				key := coord.IdempotentRequest{Tenant: string(rune('a' + i)), IdempotencyKey: string(rune('a' + n))}
				record, err := records.Reserve(t.Context(), key, coord.Fingerprint{}, attempt, time.Minute)
				if err == nil && record.Attempt == attempt {
					record, err = records.AssignVersion(t.Context(), key, attempt, head(int64(n+1)), nil)
				}
				if err != nil || record.State != coord.RecordAssigned {
					t.Errorf("record %+v, %v", record, err)
					return
				}
				if err := s.PutHints(t.Context(), "c1", hintGroup(string(rune('a'+i)), n, 5, nil)); err != nil {
					t.Error(err)
					return
				}
				for err = coord.ErrMigrationConflict; errors.Is(err, coord.ErrMigrationConflict); {
					var topology coord.Topology
					if topology, err = s.Topology(t.Context()); err == nil {
						topology.Version++
						topology.Nodes = append(topology.Nodes, coord.StorageNode{ID: string(rune('a'+i)) + string(rune('a'+n)), Status: coord.NodeActive})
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
	if topology := must(stores[1].Topology(t.Context()))(t); topology.Version != 60 || len(topology.Nodes) != 60 {
		t.Errorf("after 60 nodes were added: version %d, %d nodes", topology.Version, len(topology.Nodes))
	}
	backlogs := must(stores[2].Backlogs(t.Context()))(t)
	if len(backlogs) != 3 || backlogs[0].Hints != 100 {
		t.Errorf("after 300 hints: %+v", backlogs)
	}
	must(stores[1].CreateTenant(t.Context(), "shop", 3, 0))(t)
	for c := range changes {
		if c.Tenant == "shop" {
			break
		}
	}
	if !must(stores[0].AcquireLease(t.Context(), "l", "c1", time.Minute))(t) || must(stores[1].AcquireLease(t.Context(), "l", "c2", time.Minute))(t) {
		t.Error("a lease is not the first one's alone")
	}
}

func TestSchemaMigrationsThroughPooler(t *testing.T) {
	server := postgrestest.Shared(t)
	schematest.Run(t, func(t *testing.T) schematest.Build {
		address := server.Database(t)
		return builds(t, Options{URL: server.Pooler(t, address), SessionURL: address})
	})
	testIdempotencyMigrations(t, server.Pooler(t, server.Database(t)))
}
