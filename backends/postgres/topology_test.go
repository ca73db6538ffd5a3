package postgres

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pairdb/coordinator/backends/postgrestest"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// gate is an open transaction.
type gate struct{ tx pgx.Tx }

// hold runs statements in a transaction and leaves it open.
func hold(t *testing.T, address, statements string) *gate {
	t.Helper()
	conn := must.Value(pgx.Connect(t.Context(), address))(t)
	t.Cleanup(func() { hangUp(conn) })
	tx := must.Value(conn.Begin(t.Context()))(t)
	must.Value(tx.Exec(t.Context(), statements))(t)
	return &gate{tx}
}

// meet runs f, commits once f waits for the transaction, and returns f's error.
func (g *gate) meet(t *testing.T, f func(context.Context) error) error {
	t.Helper()
	ended := make(chan error, 1)
	go func() { ended <- f(context.WithoutCancel(t.Context())) }()
	waits := func() (n int) {
		err := g.tx.QueryRow(t.Context(),
			"SELECT count(*) FROM pg_stat_activity WHERE pg_backend_pid() = ANY (pg_blocking_pids(pid))").Scan(&n)
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	for deadline := time.Now().Add(20 * time.Second); waits() == 0; time.Sleep(2 * time.Millisecond) {
		if len(ended) > 0 || time.Now().After(deadline) {
			t.Fatal("it does not wait for the transaction that is open")
		}
	}
	if err := g.tx.Commit(t.Context()); err != nil {
		t.Fatal(err)
	}
	return <-ended
}

// Creating a tenant, deleting one and changing the topology wait for each other, and see
// each other's changes.
func TestTenantsAndTopologyChangesAreSerialized(t *testing.T) {
	const (
		creates = `SELECT FROM topology FOR SHARE;
			INSERT INTO tenants (id, replication_factor, created_at, updated_at, keyspace, since) VALUES ('low', 2, 0, 0, 'low', 0)`
		changes = `SELECT FROM topology FOR UPDATE; UPDATE topology SET version = 1, epoch = 5, ` +
			`document = '{"format":1,"version":1,"epoch":5}'`
		deletes = `SELECT FROM topology FOR UPDATE; DELETE FROM tenants WHERE id = 'shop';
			INSERT INTO tenant_generations VALUES ('shop', 1); INSERT INTO deleted_keyspaces VALUES ('shop')`
	)
	setup := func(t *testing.T) (*Store, string) {
		address := postgrestest.Shared(t).Database(t)
		s := opened(t, Options{URL: address})
		must.Value(s.CreateTenant(t.Context(), coord.TenantSpec{ID: "shop", ReplicationFactor: 3}, 0))(t)
		return s, address
	}
	first := coord.Topology{Version: 1, Epoch: 1}
	t.Run("a step waits for a tenant that breaks its condition", func(t *testing.T) {
		s, address := setup(t)
		err := hold(t, address, creates).meet(t, func(ctx context.Context) error {
			return s.SetTopology(ctx, coord.TopologyStep{Next: first, LeastReplicas: 3})
		})
		if !errors.Is(err, coord.ErrMigrationConflict) {
			t.Errorf("got %v, want ErrMigrationConflict", err)
		}
	})
	t.Run("a tenant is of the step that it waited for", func(t *testing.T) {
		s, address := setup(t)
		var tenant coord.Tenant
		err := hold(t, address, changes).meet(t, func(ctx context.Context) (err error) {
			tenant, err = s.CreateTenant(ctx, coord.TenantSpec{ID: "late", ReplicationFactor: 2}, 0)
			return err
		})
		if err != nil || tenant.Since != 5 || tenant.AsOf != 5 {
			t.Errorf("created %+v, %v; want it of epoch 5", tenant, err)
		}
	})
	t.Run("a step waits for another", func(t *testing.T) {
		s, address := setup(t)
		err := hold(t, address, changes).meet(t, func(ctx context.Context) error {
			return s.SetTopology(ctx, coord.TopologyStep{Next: first})
		})
		if !errors.Is(err, coord.ErrMigrationConflict) {
			t.Errorf("got %v, want ErrMigrationConflict", err)
		}
	})
	t.Run("a tenant does not get the keyspace of one that is being deleted", func(t *testing.T) {
		s, address := setup(t)
		var tenant coord.Tenant
		err := hold(t, address, deletes).meet(t, func(ctx context.Context) (err error) {
			tenant, err = s.CreateTenant(ctx, coord.TenantSpec{ID: "shop", ReplicationFactor: 2}, 0)
			return err
		})
		if err != nil || tenant.Keyspace != coord.TenantKeyspace("shop", 1) {
			t.Errorf("created %+v, %v; want the second of its id", tenant, err)
		}
	})
	t.Run("a deletion waits for a creation", func(t *testing.T) {
		s, address := setup(t)
		err := hold(t, address, creates).meet(t, func(ctx context.Context) error { return s.DeleteTenant(ctx, "low") })
		if err != nil {
			t.Error(err)
		}
	})
}
