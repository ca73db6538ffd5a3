package postgres

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pairdb/coordinator/backends/postgrestest"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// changed returns a URL after a change.
func changed(t *testing.T, address string, change func(*url.URL)) string {
	t.Helper()
	u, err := url.Parse(address)
	if err != nil {
		t.Fatal("the URL cannot be parsed")
	}
	change(u)
	return u.String()
}

// Thirty coordinators open an empty database at once, as in a deployment. Each has a pool
// of two connections, and the server has Postgres's default limit of 100.
func TestThirtyStartTogether(t *testing.T) {
	address := postgrestest.Shared(t).Database(t)
	const coordinators = 30
	stores := make([]*Store, coordinators)
	held := make([]coord.Identity, coordinators)
	errs := make([]error, coordinators)
	var group sync.WaitGroup
	for i := range coordinators {
		group.Go(func() {
			stores[i], errs[i] = Open(t.Context(), Options{URL: address, MaxConnections: 2, MinConnections: 2})
			if errs[i] != nil {
				return
			}
			held[i], errs[i] = stores[i].AcquireIdentity(t.Context(), coord.AutoNodeID)
			if errs[i] != nil {
				return
			}
			// Two calls at a time need both connections.
			var calls sync.WaitGroup
			results := make([]error, 4)
			for j := range results {
				calls.Go(func() {
					_, results[j] = stores[i].CreateTenant(t.Context(),
						coord.TenantSpec{ID: fmt.Sprintf("t%d", j), ReplicationFactor: 3}, 0)
				})
			}
			calls.Wait()
			for _, err := range results {
				if err != nil && !errors.Is(err, coord.ErrTenantExists) {
					errs[i] = err
				}
			}
		})
	}
	group.Wait()
	ids := map[string]bool{}
	for i := range coordinators {
		if errs[i] != nil {
			t.Errorf("coordinator %d: %v", i, errs[i])
		}
		if stores[i] != nil {
			defer closed(t, stores[i])
		}
		ids[held[i].Writer.ID] = true
	}
	for i := range coordinators {
		if id := fmt.Sprintf("coordinator-%d", i+1); !ids[id] {
			t.Errorf("nobody has %s", id)
		}
	}
	if stores[0] == nil {
		return
	}
	if tenants := must.Value(stores[0].Tenants(t.Context(), "", 100))(t); len(tenants) != 4 {
		t.Errorf("they made %d tenants, want 4", len(tenants))
	}
}

func TestOpenWaitsForAnotherThatCreatesTables(t *testing.T) {
	address := postgrestest.Shared(t).Database(t)
	conn := must.Value(pgx.Connect(t.Context(), address))(t)
	defer hangUp(conn)
	var namespace string
	err := conn.QueryRow(t.Context(), "SELECT current_schema()::regnamespace::oid::text").Scan(&namespace)
	if err != nil {
		t.Fatal(err)
	}
	must.Value(conn.Exec(t.Context(), "SELECT pg_advisory_lock($1)", lockKey("schema", namespace)))(t)
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	_, err = Open(ctx, Options{URL: address, LockTimeout: time.Millisecond})
	if !errors.Is(err, coord.ErrMetadataUnavailable) || !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v, want ErrMetadataUnavailable and the deadline", err)
	}
}

// Two clusters may share a database with a schema for each.
func TestSchemasAreApart(t *testing.T) {
	server := postgrestest.Shared(t)
	address := server.Database(t)
	server.Administer(t, address,
		"CREATE SCHEMA one AUTHORIZATION "+postgrestest.User+"; CREATE SCHEMA two AUTHORIZATION "+postgrestest.User)
	var stores []*Store
	for _, schema := range []string{"one", "two"} {
		s := opened(t, Options{URL: changed(t, address, func(u *url.URL) { u.RawQuery += "&search_path=" + schema })})
		identity := must.Value(s.AcquireIdentity(t.Context(), coord.AutoNodeID))(t)
		if want := (coord.Writer{ID: "coordinator-1", Incarnation: 1}); identity.Writer != want {
			t.Errorf("in schema %s the first id is %+v, want %+v", schema, identity.Writer, want)
		}
		stores = append(stores, s)
	}
	for _, s := range stores {
		must.Value(s.CreateTenant(t.Context(), coord.TenantSpec{ID: "shop", ReplicationFactor: 3}, 0))(t)
	}
}

func TestOpenRejectsWhatCannotBeUsed(t *testing.T) {
	server := postgrestest.Shared(t)
	database := func(statements string) string {
		address := server.Database(t)
		if statements != "" {
			server.Administer(t, address, statements)
		}
		return address
	}
	for what, test := range map[string]struct {
		opts Options
		want []string
	}{
		"no url":    {Options{}, []string{"no url"}},
		"not a url": {Options{URL: "metadata"}, []string{"not a Postgres url"}},
		"pool of less than one": {
			Options{URL: "postgres://a/b", MaxConnections: -1, MinConnections: -2, LockTimeout: -1},
			[]string{"maximum of -1", "minimum of -2", "lock timeout"},
		},
		"more kept than pooled": {
			Options{URL: "postgres://a/b", MaxConnections: 2, MinConnections: 3},
			[]string{"minimum of 3", "maximum of 2"},
		},
		"other tables": {
			Options{URL: database("CREATE TABLE tenants (id TEXT)")}, []string{"migration 1", "tenants"},
		},
		"an unreleased build's": {
			Options{URL: database("CREATE TABLE topology (one INTEGER)")}, []string{"before 0.1.0", "empty database"},
		},
		"no schema": {
			Options{URL: changed(t, database(""), func(u *url.URL) { u.RawQuery += "&search_path=nowhere" })},
			[]string{"no schema"},
		},
		"not durable": {
			Options{URL: changed(t, database(""), func(u *url.URL) { u.RawQuery += "&synchronous_commit=off" })},
			[]string{"synchronous_commit"},
		},
		"no such database": {
			Options{URL: changed(t, database(""), func(u *url.URL) { u.Path = "/nowhere" })}, []string{"nowhere"},
		},
		"wrong password": {
			Options{
				URL: changed(t, database(""), func(u *url.URL) {
					u.User = url.UserPassword(postgrestest.User, "wrong hush/hush")
				}),
			},
			[]string{"password authentication failed"},
		},
	} {
		t.Run(what, func(t *testing.T) {
			s, err := Open(t.Context(), test.opts)
			if err == nil {
				closed(t, s)
				t.Fatal("it was opened")
			}
			if errors.Is(err, coord.ErrMetadataUnavailable) {
				t.Errorf("trying again would not help, but the error says so: %v", err)
			}
			for _, part := range test.want {
				if !strings.Contains(err.Error(), part) {
					t.Errorf("%q does not say %q", err, part)
				}
			}
			wantNoSecret(t, err)
		})
	}
}

// databaseName returns the name of the database in a URL.
func databaseName(t *testing.T, address string) (name string) {
	changed(t, address, func(u *url.URL) { name = u.Path[1:] })
	return name
}

func wantNoSecret(t *testing.T, err error) {
	t.Helper()
	for text := err.Error(); ; text = err.Error() {
		for _, part := range []string{
			"hush", "7c1", url.QueryEscape(postgrestest.Password), url.PathEscape(postgrestest.Password),
		} {
			if strings.Contains(text, part) {
				t.Errorf("the error shows a password: %q", text)
			}
		}
		if err = errors.Unwrap(err); err == nil {
			return
		}
	}
}

// No error contains the password, however wrong the address is.
func TestErrorsHoldNoPassword(t *testing.T) {
	unused, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	closedPort := unused.Addr().String()
	if err := unused.Close(); err != nil {
		t.Fatal(err)
	}
	password := url.UserPassword("u", postgrestest.Password).String()
	for _, address := range []string{
		"postgres://" + password + "@" + closedPort + "/d",
		"postgres://" + password + "@host.invalid:5432/d",
		"postgres://" + password + "@" + closedPort + "/d?sslmode=sometimes",
		"postgres://" + password + "@" + closedPort + "/d?connect_timeout=hush",
		"postgres://" + password + "@" + closedPort + "/d?pool_max_conns=hush",
		"postgres://" + password + "@127.0.0.1:hush/d",
		"postgres://u:hush/hush@127.0.0.1:1/d", "postgres://u:hush#hush@127.0.0.1:1/d",
		"postgres://u:hush?hush@127.0.0.1:1/d",
		"postgres://u:1/hush@127.0.0.1:1/d", "postgres://u:1?hush@127.0.0.1:1/d", "postgres://u:1#hush@127.0.0.1:1/d",
		"postgres://u:hush%zz@127.0.0.1:1/d", "postgres://u:hush hush@127.0.0.1:1/d",
		"postgres://u:hush@hush@127.0.0.1:1/d",
		"postgres://u:[hush@127.0.0.1:1/d", "postgres://u:hush%@127.0.0.1:1/d",
		"host=127.0.0.1 port=1 user=u password=hush", "host=127.0.0.1 port=1 user=u password='hush",
		"host=127.0.0.1 port=hush password=hush", "hush", "hush://u:hush@h/d", "mysql://u:hush@127.0.0.1:1/d",
	} {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		if s, err := Open(ctx, Options{URL: address}); err == nil {
			closed(t, s)
			t.Errorf("an address was opened: %s", address)
		} else {
			wantNoSecret(t, err)
		}
		cancel()
	}
}

func TestServerDownAtStart(t *testing.T) {
	server := postgrestest.Start(t)
	address := server.Database(t)
	server.Stop(t)
	if _, err := Open(t.Context(), Options{URL: address}); !errors.Is(err, coord.ErrMetadataUnavailable) {
		t.Errorf("open while the server is down: got %v, want ErrMetadataUnavailable", err)
	}
	server.Start(t)
	must.Value(opened(t, Options{URL: address}).CreateTenant(t.Context(),
		coord.TenantSpec{ID: "shop", ReplicationFactor: 3}, 0))(t)
}

func TestSettings(t *testing.T) {
	s := opened(t, Options{
		URL:              postgrestest.Shared(t).Database(t),
		StatementTimeout: 1234 * time.Millisecond,
		LockTimeout:      567 * time.Millisecond,
		MaxConnections:   3,
	})
	for setting, want := range map[string]string{
		"statement_timeout":             "1234ms",
		"lock_timeout":                  "567ms",
		"application_name":              "pairdb-coordinator",
		"default_transaction_isolation": "read committed",
	} {
		var got string
		err := s.db.pool.QueryRow(t.Context(), "SELECT current_setting($1)", setting).Scan(&got)
		if err != nil || got != want {
			t.Errorf("%s is %s, %v; want %s", setting, got, err, want)
		}
	}
}

// A statement that waits for a lock fails after LockTimeout or when its context ends.
func TestHeldLock(t *testing.T) {
	address := postgrestest.Shared(t).Database(t)
	s := opened(t, Options{URL: address, LockTimeout: 50 * time.Millisecond})
	patient := opened(t, Options{URL: address})
	must.Value(s.CreateTenant(t.Context(), coord.TenantSpec{ID: "shop", ReplicationFactor: 3}, 0))(t)
	conn := must.Value(pgx.Connect(t.Context(), address))(t)
	defer hangUp(conn)
	tx := must.Value(conn.Begin(t.Context()))(t)
	must.Value(tx.Exec(t.Context(), "SELECT * FROM tenants FOR UPDATE"))(t)
	if err := s.DeleteTenant(t.Context(), "shop"); !errors.Is(err, coord.ErrMetadataUnavailable) {
		t.Errorf("got %v, want ErrMetadataUnavailable", err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	err := patient.DeleteTenant(ctx, "shop")
	if !errors.Is(err, coord.ErrMetadataUnavailable) || !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v, want ErrMetadataUnavailable and the deadline", err)
	}
	must.Value(s.Tenant(t.Context(), "shop"))(t)
	if err := tx.Rollback(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := patient.DeleteTenant(t.Context(), "shop"); err != nil {
		t.Error(err)
	}
}

func TestPoolStats(t *testing.T) {
	s := opened(t, Options{URL: postgrestest.Shared(t).Database(t), MaxConnections: 1})
	if err := s.Ping(t.Context()); err != nil {
		t.Fatal(err)
	}
	must.Eventually(t, "one idle connection of one", func() bool {
		p := s.PoolStats()
		return p.Idle == 1 && p.Acquired == 0 && p.Max == 1
	})
	conn := must.Value(s.db.pool.Acquire(t.Context()))(t)
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	if err := s.Ping(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a call for which no connection was free: %v", err)
	}
	if p := s.PoolStats(); p.Acquired != 1 || p.Idle != 0 || p.Cancelled != 1 {
		t.Errorf("with one connection in use, and one call that waited for it: %+v", p)
	}
	hold := time.Millisecond
	must.Eventually(t, "a call that waited is counted", func() bool {
		served := make(chan error, 1)
		go func() { served <- s.Ping(context.Background()) }()
		time.Sleep(hold) // if the call does not wait yet, the next attempt holds the connection for longer
		conn.Release()
		if err := <-served; err != nil {
			t.Error(err)
		}
		if s.PoolStats().Waits > 0 {
			return true
		}
		conn = must.Value(s.db.pool.Acquire(t.Context()))(t)
		hold = 2 * hold
		return false
	})
}

func TestWhatTheSchemaRejectsIsNotAnOutage(t *testing.T) {
	s := opened(t, Options{URL: postgrestest.Shared(t).Database(t)})
	_, err := s.CreateTenant(t.Context(), coord.TenantSpec{ID: "shop", ReplicationFactor: 0}, 0)
	if err == nil || errors.Is(err, coord.ErrMetadataUnavailable) || errors.Is(err, coord.ErrTenantExists) {
		t.Errorf("replication factor 0: got %v, want a plain error", err)
	}
	for _, id := range []string{"a\x00b", "a\xff"} {
		_, err := s.CreateTenant(t.Context(), coord.TenantSpec{ID: id, ReplicationFactor: 3}, 0)
		if err == nil || errors.Is(err, coord.ErrMetadataUnavailable) {
			t.Errorf("tenant %q: got %v, want a plain error", id, err)
		}
	}
	must.Value(s.CreateTenant(t.Context(), coord.TenantSpec{ID: "shop", ReplicationFactor: 3}, 0))(t)
	err = s.SetTopology(t.Context(), coord.TopologyStep{
		Next: coord.Topology{Version: 1}, Resize: &coord.Resize{Tenant: "shop", Keyspace: "shop"},
	})
	if err == nil || errors.Is(err, coord.ErrMetadataUnavailable) || errors.Is(err, coord.ErrMigrationConflict) {
		t.Errorf("resize to replication factor 0: got %v, want a plain error", err)
	}
	if topology := must.Value(s.Topology(t.Context()))(t); topology.Version != 0 {
		t.Errorf("after a refused step: %+v", topology)
	}
}

// The released program can encode a parameter only if the server describes its type, whichever mode the URL chooses.
func TestParametersAreDescribedInEveryMode(t *testing.T) {
	address := postgrestest.Shared(t).Database(t)
	for _, mode := range []string{"cache_statement", "cache_describe", "describe_exec", "exec", "simple_protocol"} {
		t.Run(mode, func(t *testing.T) {
			s := opened(t, Options{URL: changed(t, address, func(u *url.URL) {
				query := u.Query()
				query.Set("default_query_exec_mode", mode)
				u.RawQuery = query.Encode()
			})})
			// The driver has no default type for a map.
			var got string
			err := s.db.pool.QueryRow(t.Context(), "SELECT $1::jsonb ->> 'a'", map[string]int{"a": 1}).Scan(&got)
			if err != nil || got != "1" {
				t.Errorf("got %q, %v, want 1", got, err)
			}
		})
	}
}
