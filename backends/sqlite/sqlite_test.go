package sqlite

import (
	"context"
	"database/sql"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/pairdb/coordinator/backends/internal/sqlstore"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/conformance"
)

func TestMain(m *testing.M) {
	if path := os.Getenv(childPath); path != "" {
		os.Exit(child(path))
	}
	goleak.VerifyTestMain(m)
}

func TestConformance(t *testing.T) {
	conformance.Metadata(t, func(t *testing.T) conformance.OpenMetadata {
		path := filepath.Join(t.TempDir(), "metadata.db")
		return func(t *testing.T) coord.Metadata { return mustOpen(t, Options{Path: path}) }
	})
}

// mustOpen opens a store, which the caller closes.
func mustOpen(t *testing.T, opts Options) *Store {
	t.Helper()
	s, err := Open(t.Context(), opts)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// opened opens a store until the test ends.
func opened(t *testing.T, opts Options) *Store {
	t.Helper()
	s := mustOpen(t, opts)
	t.Cleanup(func() { closed(t, s) })
	return s
}

func closed(t *testing.T, s *Store) {
	t.Helper()
	if err := s.Close(); err != nil {
		t.Error(err)
	}
}

// A tenant's time of change does not fall if the clock was set back.
func TestUpdatedAtNeverDecreases(t *testing.T) {
	s := opened(t, Options{Path: filepath.Join(t.TempDir(), "m.db")})
	if _, err := s.CreateTenant(t.Context(), coord.TenantSpec{ID: "shop", ReplicationFactor: 3}, 0); err != nil {
		t.Fatal(err)
	}
	later := time.Now().Add(time.Hour).Truncate(time.Second)
	if _, err := s.db.write.Exec("UPDATE tenants SET updated_at = ?", later.Unix()); err != nil {
		t.Fatal(err)
	}
	changed, err := s.SetTenantLimits(t.Context(), "shop", coord.LimitsChange{})
	later = later.Add(time.Second)
	if err != nil || !changed.UpdatedAt.Equal(later) {
		t.Errorf("updated at %v, %v; want %v", changed.UpdatedAt, err, later)
	}
	if err := s.SetTopology(t.Context(), coord.TopologyStep{
		Next: coord.Topology{Version: 1}, Resize: &coord.Resize{Tenant: "shop", Keyspace: "shop", ReplicationFactor: 5},
	}); err != nil {
		t.Fatal(err)
	}
	if changed, err = s.Tenant(t.Context(), "shop"); err != nil || !changed.UpdatedAt.Equal(later) {
		t.Errorf("after a new replication factor: updated at %v, %v; want %v", changed.UpdatedAt, err, later)
	}
}

func TestIDsMayHoldAnyByte(t *testing.T) {
	s := opened(t, Options{Path: filepath.Join(t.TempDir(), "m.db")})
	ids := []string{"a", "a\x00", "a\x00b", "a\x01", "a\xff\xfe"}
	for i, id := range ids {
		if _, err := s.CreateTenant(t.Context(), coord.TenantSpec{ID: id, ReplicationFactor: i + 1}, 0); err != nil {
			t.Fatal(err)
		}
	}
	tenants, err := s.Tenants(t.Context(), "", 10)
	if err != nil || len(tenants) != len(ids) {
		t.Fatalf("listed %+v, %v", tenants, err)
	}
	for i, id := range ids {
		if tenants[i].ID != id || tenants[i].ReplicationFactor != i+1 {
			t.Errorf("tenant %d is %+v, want %q", i, tenants[i], id)
		}
	}
}

// TestBusy holds the write lock as another process would.
func TestBusy(t *testing.T) {
	path := filepath.Join(t.TempDir(), "m.db")
	holder := opened(t, Options{Path: path})
	s := opened(t, Options{Path: path, BusyTimeout: 50 * time.Millisecond})
	patient := opened(t, Options{Path: path, BusyTimeout: time.Hour})
	if _, err := s.CreateTenant(t.Context(), coord.TenantSpec{ID: "shop", ReplicationFactor: 3}, 0); err != nil {
		t.Fatal(err)
	}
	tx, err := holder.db.write.BeginTx(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.CreateTenant(t.Context(),
		coord.TenantSpec{ID: "late", ReplicationFactor: 3}, 0); !errors.Is(err, coord.ErrMetadataUnavailable) {
		t.Errorf("write while another process writes: got %v, want ErrMetadataUnavailable", err)
	}
	if _, err := s.AcquireIdentity(t.Context(), "c1"); !errors.Is(err, coord.ErrMetadataUnavailable) {
		t.Errorf("acquire while another process writes: got %v, want ErrMetadataUnavailable", err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	_, err = patient.CreateTenant(ctx, coord.TenantSpec{ID: "late", ReplicationFactor: 3}, 0)
	if !errors.Is(err, coord.ErrMetadataUnavailable) || !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("write with a deadline while another process writes: "+
			"got %v, want ErrMetadataUnavailable and the deadline", err)
	}
	if _, err := s.Tenant(t.Context(), "shop"); err != nil {
		t.Errorf("read while another process writes: %v", err)
	}
	if err := tx.Rollback(); err != nil {
		t.Fatal(err)
	}
	if _, err := patient.CreateTenant(t.Context(), coord.TenantSpec{ID: "late", ReplicationFactor: 3}, 0); err != nil {
		t.Errorf("write after the other process's: %v", err)
	}
	// The failed acquisition has released its lock and counted no incarnation.
	identity, err := s.AcquireIdentity(t.Context(), "c1")
	if err != nil {
		t.Fatal(err)
	}
	if identity.Writer.Incarnation != 1 {
		t.Errorf("incarnation %d, want 1", identity.Writer.Incarnation)
	}
	if err := identity.Release(); err != nil {
		t.Error(err)
	}
}

func TestWhatTheSchemaRejectsIsNotAnOutage(t *testing.T) {
	s := opened(t, Options{Path: filepath.Join(t.TempDir(), "m.db")})
	_, err := s.CreateTenant(t.Context(), coord.TenantSpec{ID: "shop", ReplicationFactor: 0}, 0)
	if err == nil || errors.Is(err, coord.ErrMetadataUnavailable) || errors.Is(err, coord.ErrTenantExists) {
		t.Errorf("replication factor 0: got %v, want a plain error", err)
	}
	if _, err = s.CreateTenant(t.Context(), coord.TenantSpec{ID: "shop", ReplicationFactor: 3}, 0); err != nil {
		t.Fatal(err)
	}
	err = s.SetTopology(t.Context(), coord.TopologyStep{
		Next: coord.Topology{Version: 1}, Resize: &coord.Resize{Tenant: "shop", Keyspace: "shop"},
	})
	if err == nil || errors.Is(err, coord.ErrMetadataUnavailable) || errors.Is(err, coord.ErrMigrationConflict) {
		t.Errorf("resize to replication factor 0: got %v, want a plain error", err)
	}
	if topology, err := s.Topology(t.Context()); err != nil || topology.Version != 0 {
		t.Errorf("after a refused step: %+v, %v", topology, err)
	}
}

// The error wraps that of the context if the context has ended, even if SQLite's error
// does not.
func TestFailed(t *testing.T) {
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	for _, test := range []struct {
		what      string
		ctx       context.Context
		err       error
		is, isNot []error
	}{
		{"nothing", ended, nil, nil, []error{coord.ErrMetadataUnavailable}},
		{
			"answer", ended, coord.ErrTenantExists, []error{coord.ErrTenantExists},
			[]error{coord.ErrMetadataUnavailable, context.Canceled},
		},
		{
			"transaction gone", ended, sql.ErrTxDone,
			[]error{coord.ErrMetadataUnavailable, context.Canceled, sql.ErrTxDone}, nil,
		},
		{
			"no connection", t.Context(), sql.ErrConnDone, []error{coord.ErrMetadataUnavailable, sql.ErrConnDone},
			[]error{context.Canceled},
		},
	} {
		err := failed(test.ctx, "test", test.err)
		if (err == nil) != (test.err == nil) {
			t.Errorf("%s: got %v", test.what, err)
		}
		for _, kind := range test.is {
			if !errors.Is(err, kind) {
				t.Errorf("%s: %v is not %v", test.what, err, kind)
			}
		}
		for _, kind := range test.isNot {
			if errors.Is(err, kind) {
				t.Errorf("%s: %v is %v", test.what, err, kind)
			}
		}
	}
}

// TestChangeCutShort ends the context in the middle of a change.
func TestChangeCutShort(t *testing.T) {
	s := opened(t, Options{Path: filepath.Join(t.TempDir(), "m.db")})
	ctx, cancel := context.WithCancel(t.Context())
	err := failed(ctx, "test", s.db.Update(ctx, func(tx sqlstore.Tx) error {
		err := tx.Exec("UPDATE topology SET epoch = 7")
		cancel()
		return err
	}))
	if !errors.Is(err, coord.ErrMetadataUnavailable) || !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want ErrMetadataUnavailable and Canceled", err)
	}
	if topology, err := s.Topology(t.Context()); err != nil || topology.Epoch != 0 {
		t.Errorf("after that the epoch is %d, %v; want 0", topology.Epoch, err)
	}
}

// A corrupt topology is reported as such, and not as an outage.
func TestCorruptTopology(t *testing.T) {
	s := opened(t, Options{Path: filepath.Join(t.TempDir(), "m.db")})
	if err := s.SetTopology(t.Context(), coord.TopologyStep{Next: coord.Topology{Version: 1, Epoch: 1}}); err != nil {
		t.Fatal(err)
	}
	whole, err := coord.Topology{Version: 1, Epoch: 1}.Encode()
	if err != nil {
		t.Fatal(err)
	}
	for _, damage := range []string{
		"document = x'7b'", "document = CAST('{\"format\":2}' AS BLOB)", "epoch = 2", "version = 2",
	} {
		if _, err := s.db.write.Exec("UPDATE topology SET " + damage); err != nil {
			t.Fatal(err)
		}
		_, err := s.Topology(t.Context())
		if !errors.Is(err, coord.ErrCorrupt) || errors.Is(err, coord.ErrMetadataUnavailable) {
			t.Errorf("with %s: got %v, want ErrCorrupt", damage, err)
		}
		if _, err := s.db.write.Exec("UPDATE topology SET version = 1, epoch = 1, document = ?", whole); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := s.Topology(t.Context()); err != nil {
		t.Errorf("whole again: %v", err)
	}
}

func TestBacklogConformance(t *testing.T) {
	opts := Options{Path: filepath.Join(t.TempDir(), "metadata.db")}
	a := mustOpen(t, opts)
	b := mustOpen(t, opts)
	defer a.Close()
	defer b.Close()
	conformance.Backlogs(t, a, b)
}
