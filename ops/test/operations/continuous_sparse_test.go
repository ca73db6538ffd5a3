package operations_test

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/backup/archive"
	"github.com/pairdb/coordinator/ops/internal/backup/backuptest"
	"github.com/pairdb/coordinator/ops/internal/backup/objectstore"
	"github.com/pairdb/coordinator/ops/internal/backup/restore"
	"github.com/pairdb/coordinator/ops/internal/backup/take"
	"github.com/pairdb/coordinator/ops/internal/backup/undo"
	"github.com/pairdb/coordinator/ops/internal/progress"
	"github.com/pairdb/coordinator/ops/internal/remote"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/frontend"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
)

// countedCalls records the methods that are called for single tenants.
type countedCalls struct {
	grpc.ClientConnInterface
	methods []string
}

func (c *countedCalls) Invoke(ctx context.Context, method string, req, reply any, opts ...grpc.CallOption) error {
	if _, ok := req.(interface{ GetTenantId() string }); ok {
		c.methods = append(c.methods, path.Base(method))
	}
	return c.ClientConnInterface.Invoke(ctx, method, req, reply, opts...)
}

func (c *countedCalls) NewStream(
	ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	c.methods = append(c.methods, path.Base(method))
	return c.ClientConnInterface.NewStream(ctx, desc, method, opts...)
}

// chainSite is a cluster in virtual time, with a directory for its backups.
type chainSite struct {
	*cluster.Cluster
	conn  *remote.Conn
	store objectstore.Store
	made  []*archive.Manifest // made is sorted newest first.
	calls []string            // calls has the last backup's calls for single tenants.
}

func runChainSite(t *testing.T, config cluster.Config, script func(*chainSite)) {
	store := backuptest.EmptyStore(t)
	config.Coordinators = 1
	config.Latency = time.Millisecond
	cluster.Run(t, config, func(c *cluster.Cluster) {
		server := frontend.New(c.Engine(), entry.Options{}).Serve()
		endpoint := remote.Endpoint{Addr: "passthrough:///c1", Timeout: time.Minute}
		endpoint.DialOptions = server.DialOptions()
		conn, err := endpoint.Dial()
		c.Must(err)
		defer func() { c.Must(errors.Join(conn.Close(), server.Stop(context.Background()))) }()
		script(&chainSite{Cluster: c, conn: conn, store: store})
	})
}

// backUp makes a backup that may build on any earlier one.
func (s *chainSite) backUp(sparse bool) *archive.Manifest {
	time.Sleep(2 * time.Second) // In virtual time, the last write reaches all replicas meanwhile.
	calls := &countedCalls{ClientConnInterface: s.conn.Pipelined.Conn()}
	conn := *s.conn
	conn.CoordinatorServiceClient = pb.NewCoordinatorServiceClient(calls)
	plan := take.Plan{Level: archive.Hourly, Began: time.Now(), Bases: s.made}
	if sparse {
		plan.Level = archive.Minute
	} else if len(s.made) == 0 {
		plan.Level = archive.Daily
	}
	m, _, err := take.Series{Conn: &conn, Store: s.store, Reporter: progress.Silent{}}.Take(s.Context(), plan)
	s.Must(err)
	s.made = slices.Insert(s.made, 0, m)
	s.calls = calls.methods
	return m
}

func (s *chainSite) expect(what string, got any, want string) {
	if fmt.Sprint(got) != want {
		s.Errorf("%s: got %v, want %s", what, got, want)
	}
}

func (s *chainSite) create(factor int, ids ...string) {
	for _, id := range ids {
		_, err := s.Engine().Tenants.CreateTenant(s.Context(), coord.TenantSpec{ID: id, ReplicationFactor: factor})
		s.Must(err)
	}
}

func (s *chainSite) remove(ids ...string) {
	for _, id := range ids {
		s.Must(s.Engine().Tenants.DeleteTenant(s.Context(), id))
	}
}

func (s *chainSite) add(key string, tenants ...string) {
	version := backuptest.Wrote(time.Now().UnixNano(), "v").Version
	for _, id := range tenants {
		_, err := s.Engine().Backups.Import(s.Context(), id, []coord.KeyVersion{{Key: key, Version: version}})
		s.Must(err)
	}
}

// state describes the limits and keys of all tenants.
func (s *chainSite) state() (text string) {
	tenants, err := s.Engine().Tenants.Tenants(s.Context(), "", 100)
	s.Must(err)
	for _, t := range tenants {
		text += fmt.Sprintf("\n%s %v:", t.ID, t.Limits)
		req := coord.ExportRequest{Tenant: t.ID}
		s.Must(s.Engine().Backups.Export(s.Context(), req, func(p coord.ExportPage) error {
			for _, k := range p.Versions {
				text += fmt.Sprintf(" %s=%s", k.Key, k.Version.Value)
			}
			return nil
		}))
	}
	return text
}

// restored deletes all tenants, restores the backup of a time, and returns the state.
func (s *chainSite) restored(at time.Time) string {
	tenants, err := s.conn.Tenants(s.Context(), false)
	s.Must(err)
	for _, t := range tenants {
		s.remove(t.GetTenantId())
	}
	opts := restore.Options{At: at}
	_, err = restore.Check(s.Context(), []string{s.store.Path("")}, opts, progress.Silent{})
	s.Must(err)
	_, err = restore.Run(s.Context(), s.conn, []string{s.store.Path("")}, opts, progress.Silent{})
	s.Must(err)
	return s.state()
}

// namedTenants returns the tenants that a manifest names. A dropped one has a minus sign.
func namedTenants(m *archive.Manifest) (ids []string) {
	for _, t := range m.Base.Tenants {
		ids = append(ids, t.ID)
	}
	for _, id := range m.Base.Dropped {
		ids = append(ids, "-"+id)
	}
	return ids
}

func TestBackup_SparseChain(t *testing.T) {
	for _, remembered := range []bool{true, false} {
		runChainSite(t, cluster.Config{}, func(s *chainSite) {
			states := map[*archive.Manifest]string{}
			backUp := func(sparse bool, named string, exports int) {
				m := s.backUp(sparse)
				s.expect("named tenants", namedTenants(m), named)
				s.expect("calls", s.calls, fmt.Sprint(slices.Repeat([]string{"ExportVersions"}, exports)))
				states[m] = s.state()
				if !remembered {
					m.Base.Held = nil
				}
			}
			s.create(3, "a", "b", "c", "d")
			s.remove(cluster.Tenant)
			s.add("first", "a", "b", "c", "d")
			backUp(false, "[a b c d]", 4)
			backUp(true, "[]", 0)

			s.add("second", "a")
			s.remove("b", "c")
			s.create(3, "c")
			backUp(true, "[a c -b]", 2)
			limits := coord.LimitsChange{Concurrency: new(int64(7))}
			_, err := s.Engine().Tenants.SetTenantLimits(s.Context(), "d", limits)
			s.Must(err)
			backUp(true, "[d]", 1)
			s.create(3, "b")
			s.add("third", "b", "c")
			backUp(true, "[b c]", 2)
			backUp(true, "[]", 0)
			backUp(false, "[a b c d]", 0)

			var holders []bool
			for _, m := range s.made {
				s.expect("restored state", s.restored(m.Time), states[m])
				tenants, err := archive.TenantsOf(s.Context(), s.store, m)
				s.Must(err)
				holders = append(holders, tenants["b"] != nil)
			}
			s.expect("backups with tenant b", holders, "[true true true false false true true]")
		})
	}
}

func TestBackup_UndoBetweenBackupsThatOmitTheTenant(t *testing.T) {
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		s.Put("k", "good")
		s.backUp(false)
		opts := undo.Options{Tenant: cluster.Tenant, From: s.backUp(true).Time}
		s.Put("k", "bad")
		s.backUp(true)
		opts.To = s.backUp(true).Time

		_, err := undo.Run(s.Context(), s.conn, []string{s.store.Path("")}, opts, progress.Silent{})
		s.Must(err)
		s.expect("value", s.Get("k"), "good")
	})
}

func TestBackup_UnreadableTenantIsMissingAndNotUnchanged(t *testing.T) {
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		s.create(1, "single")
		s.add("k", "single")
		want := s.state()
		s.backUp(false)
		s.Node("n1").Crash()
		for range 2 {
			s.expect("missing tenants", s.backUp(true).Missing, "[single]")
		}
		s.Heal()
		s.expect("restored state", s.restored(s.backUp(true).Time), want)
	})
}

func TestBackup_SingleBackupsStayIncrementalInARollingRestart(t *testing.T) {
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		var incremental []bool
		backUp := func() {
			s.Put(fmt.Sprint(len(incremental)), "v")
			result, err := take.ToStore(s.Context(), s.conn, s.store, "", archive.Policy{}, progress.Silent{})
			s.Must(err)
			incremental = append(incremental, result.Incremental)
		}
		backUp()
		for _, n := range s.Nodes() {
			n.Crash()
			backUp()
			s.Heal()
		}
		backUp()

		s.expect("incremental", incremental, "[false true true true true]")
		want := s.state()
		s.expect("restored state", s.restored(time.Time{}), want)
	})
}
