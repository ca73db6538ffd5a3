//go:build ci || soak

package postgres

import (
	"context"
	"errors"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pairdb/coordinator/backends/internal/sqlstore/schematest"
	"github.com/pairdb/coordinator/backends/postgrestest"
	"github.com/pairdb/coordinator/coord"
)

const ignored = "ignore_startup_parameters = statement_timeout,lock_timeout,idle_in_transaction_session_timeout,idle_session_timeout," +
	"default_transaction_isolation,tcp_keepalives_idle,tcp_keepalives_interval,tcp_keepalives_count,tcp_user_timeout"

// Open rejects a pooler in transaction mode for the session, however the pooler treats unknown settings and
// chooses among the server's connections.
func TestPoolerIsRejected(t *testing.T) {
	server := postgrestest.Shared(t)
	address := server.Database(t)
	for what, settings := range map[string][]string{"strict": nil, "lenient": {ignored}, "round robin": {"server_round_robin = 1"}} {
		pooled := server.Pooler(t, address, settings...)
		var busy []*pgx.Conn // Open transactions make the pooler open two connections to the server.
		for range 2 {
			conn := must(pgx.Connect(t.Context(), pooled))(t)
			must(conn.Exec(t.Context(), "BEGIN"))(t)
			busy = append(busy, conn)
		}
		for _, conn := range busy {
			must(conn.Exec(t.Context(), "COMMIT"))(t)
			hangUp(conn)
		}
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

// No connection leaves a named statement behind, with which the next coordinator's statement would collide.
func TestSecondStartThroughLenientPooler(t *testing.T) {
	server := postgrestest.Shared(t)
	address := server.Database(t)
	pooled := server.Pooler(t, address, ignored, "default_pool_size = 1")
	for range 2 {
		records := openedIdempotency(t, Options{URL: pooled}, IdempotencyOptions{})
		must(records.Reserve(t.Context(), someKey, coord.Fingerprint{}, someTry, time.Minute))(t)
		must(opened(t, Options{URL: pooled, SessionURL: address}).Topology(t.Context()))(t)
	}
}

// The second session takes the pooler's last connection. Both sessions get their password from the URL.
func TestPoolerInSessionMode(t *testing.T) {
	server := postgrestest.Shared(t)
	address := server.Database(t)
	sessions := must(url.Parse(server.Pooler(t, address, "pool_mode = session", "default_pool_size = 2")))(t)
	sessions.User = url.User(sessions.User.Username())
	opts := Options{URL: server.Pooler(t, address), SessionURL: sessions.String()}
	first, second := opened(t, opts), opened(t, opts)
	changes := listen(t, first)
	for i, s := range []*Store{first, second} {
		if got, want := must(s.AcquireIdentity(t.Context(), coord.AutoNodeID))(t).Writer.ID, []string{"coordinator-1", "coordinator-2"}[i]; got != want {
			t.Errorf("acquired %s, want %s", got, want)
		}
	}
	must(second.CreateTenant(t.Context(), "shop", 3, 0))(t)
	for c := range changes {
		if c.Tenant == "shop" {
			break
		}
	}
}

// After a reconnection, a pooler may give the session the former server process, which must not be terminated.
func TestSessionResumesThroughPooler(t *testing.T) {
	server := postgrestest.Shared(t)
	s := opened(t, Options{URL: server.Pooler(t, server.Database(t), "pool_mode = session")})
	held := must(s.AcquireIdentity(t.Context(), "c1"))(t)
	err := s.session.do(t.Context(), &request{run: func(ctx context.Context, conn *pgx.Conn) error {
		if _, err := conn.Exec(ctx, "DISCARD ALL"); err != nil { // The pooler resets a connection like this.
			return err
		}
		return s.session.takeBack(ctx, conn, s.session.found)
	}})
	if err != nil {
		t.Fatal(err)
	}
	select {
	case <-held.Lost:
		t.Error("the node id is lost")
	default:
	}
	must(s.Topology(t.Context()))(t)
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
					record, err = records.AssignVersion(t.Context(), key, coord.Fingerprint{}, attempt, head(int64(n+1)), nil)
				}
				if err != nil || record.State != coord.RecordAssigned {
					t.Errorf("record %+v, %v", record, err)
					return
				}
				if err := s.MarkDirty(t.Context(), string(rune('a'+i)), []uint16{uint16(n)}); err != nil {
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
	if len(backlogs) != 3 || backlogs[0].DirtyRanges != 20 {
		t.Errorf("after 60 ranges: %+v", backlogs)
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
