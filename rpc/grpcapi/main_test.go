package grpcapi

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"testing"
	"time"

	"go.uber.org/goleak"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/fakeengine"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
)

func TestMain(m *testing.M) {
	if address := os.Getenv(idleFor); address != "" {
		if err := idle(address); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	goleak.VerifyTestMain(m)
}

// script is an fakeengine.Engine that calls the functions of a test. A call without a
// function makes the test fail.
type script struct {
	write      func(context.Context, coord.WriteRequest) (coord.WriteResult, error)
	read       func(context.Context, coord.ReadRequest) (coord.ReadResult, error)
	update     func(coord.UpdateRequest) (coord.UpdateResult, error)
	keys       func(coord.KeysRequest) (coord.KeysPage, error)
	tenants    func(after string, limit int) ([]coord.Tenant, error)
	tenant     func(id string) (coord.Tenant, error)
	create     func(id string, rf int) (coord.Tenant, error)
	setRF      func(id string, rf int) (coord.Tenant, coord.Migration, error)
	setLimits  func(id string, change coord.LimitsChange) (coord.Tenant, error)
	limits     func(id string) (coord.TenantLimits, bool)
	drop       func(id string) error
	addNode    func(coord.StorageNode) (coord.Migration, error)
	removeNode func(id string, how coord.Removal) (coord.Migration, error)
	accept     func(ids []string) ([]string, error)
	plan       func(coord.PlanRequest) (coord.Plan, error)
	migrations []coord.MigrationState
	cancel     func(id string) error
	repair     func(ctx context.Context, r coord.RepairRequest, callback func(coord.RepairProgress)) error
	mark       func(previous *coord.BackupMark) (coord.BackupStart, error)
	export     func(r coord.ExportRequest, send func(coord.ExportPage) error) error
	watch      func(context.Context, coord.WatchRequest, func(coord.WatchUpdate) error) error
	imports    func(tenant string, versions []coord.KeyVersion) (coord.ImportResult, error)
	nodes      func() ([]coord.NodeState, error)
	stored     int64 // by each tenant
	status     coord.Status
	explain    func(tenant, key string, level coord.Level) (coord.Explanation, error)
}

func (s *script) Read(ctx context.Context, _ coord.Meter, r coord.ReadRequest) (coord.ReadResult, error) {
	return s.read(ctx, r)
}
func (s *script) Explain(_ context.Context, tenant, key string, level coord.Level) (coord.Explanation, error) {
	return s.explain(tenant, key, level)
}
func (s *script) StartWrite(ctx context.Context, _ coord.Meter, r coord.WriteRequest, w coord.Waiter) {
	go func() {
		ctx, cancel := context.WithDeadline(ctx, r.Deadline)
		defer cancel()
		w.Written(s.write(ctx, r))
	}()
}
func (s *script) StartRead(ctx context.Context, _ coord.Meter, r coord.ReadRequest, w coord.Waiter) {
	go func() {
		ctx, cancel := context.WithDeadline(ctx, r.Deadline)
		defer cancel()
		w.Found(s.read(ctx, r))
	}()
}
func (s *script) StartUpdate(
	ctx context.Context, _ coord.Meter, r coord.UpdateRequest, callback func(coord.UpdateResult, error),
) {
	go func() { callback(s.update(r)) }()
}
func (s *script) Transact(
	_ context.Context, _ coord.Meter, r coord.TransactionRequest,
) (coord.TransactionResult, error) {
	absent := func(string) (coord.State, bool) { return coord.State{}, true }
	_, response, err := r.Run(coord.ReadView{Get: absent, Head: absent, Now: time.Now()})
	return coord.TransactionResult{Response: response}, err
}
func (s *script) LockOf(context.Context, string, string) (*coord.LockStatus, error) { return nil, nil }
func (s *script) Keys(_ context.Context, _ coord.Meter, r coord.KeysRequest) (coord.KeysPage, error) {
	return s.keys(r)
}
func (s *script) CreateTenant(_ context.Context, spec coord.TenantSpec) (coord.Tenant, error) {
	return s.create(spec.ID, spec.ReplicationFactor)
}
func (s *script) Tenant(_ context.Context, id string) (coord.Tenant, error) {
	if s.tenant == nil { // batches ask for its limits
		return coord.Tenant{ID: id}, nil
	}
	return s.tenant(id)
}
func (s *script) Tenants(_ context.Context, after string, limit int) ([]coord.Tenant, error) {
	return s.tenants(after, limit)
}
func (s *script) SetReplicationFactor(_ context.Context, id string, rf int) (coord.Tenant, coord.Migration, error) {
	return s.setRF(id, rf)
}
func (s *script) DeleteTenant(_ context.Context, id string) error { return s.drop(id) }
func (s *script) AddNode(_ context.Context, n coord.StorageNode) (coord.Migration, error) {
	return s.addNode(n)
}
func (s *script) Now() time.Time { return time.Now() }

func (s *script) Upgrade(context.Context) (coord.Upgrade, error) {
	return coord.Upgrade{Current: 1, Target: 1}, nil
}

func (s *script) FinishUpgrade(context.Context) (coord.Upgrade, bool, error) {
	return coord.Upgrade{Current: 1, Target: 1}, false, nil
}

func (s *script) Coordinators(context.Context) ([]coord.RunningCoordinator, error) {
	return []coord.RunningCoordinator{{
		Writer:      coord.Writer{ID: "c1", Incarnation: 4},
		Version:     "v1.2.3",
		StartedAt:   time.Unix(1_700_000_000, 0),
		GRPCAddress: "a:1",
		OpsAddress:  "a:2",
	}}, nil
}

func (s *script) StoredSizes(_ context.Context, tenants []coord.Tenant) (coord.StoredSizes, error) {
	sizes := coord.StoredSizes{Usage: make([]coord.Usage, len(tenants))}
	for i := range tenants {
		sizes.Usage[i].Live = s.stored
	}
	return sizes, nil
}

func (s *script) Nodes(context.Context) ([]coord.NodeState, error) { return s.nodes() }
func (s *script) Status(context.Context) coord.Status              { return s.status }
func (s *script) RemoveNode(_ context.Context, id string, how coord.Removal) (coord.Migration, error) {
	return s.removeNode(id, how)
}
func (s *script) ApplyZones(context.Context) (coord.Migration, error) {
	return coord.Migration{ID: "m1"}, nil
}
func (s *script) AcceptOlder(_ context.Context, ids []string) ([]string, error) {
	return s.accept(ids)
}
func (s *script) AcceptLostDisks(context.Context, string) (coord.Migration, error) {
	return coord.Migration{}, errors.ErrUnsupported
}
func (s *script) Recover(context.Context, []coord.StorageNode, bool) (coord.Recovery, error) {
	return coord.Recovery{}, nil
}
func (s *script) Plan(_ context.Context, r coord.PlanRequest) (coord.Plan, error) { return s.plan(r) }
func (s *script) Migration(_ context.Context, id string) (coord.MigrationState, error) {
	for _, m := range s.migrations {
		if m.ID == id {
			return m, nil
		}
	}
	return coord.MigrationState{}, fmt.Errorf("%w: %q", coord.ErrMigrationNotFound, id)
}
func (s *script) Migrations(context.Context) ([]coord.MigrationState, error) {
	return s.migrations, nil
}
func (s *script) CancelMigration(_ context.Context, id string) error { return s.cancel(id) }
func (s *script) BeginBackup(_ context.Context, req coord.BackupRequest) (coord.BackupStart, error) {
	return s.mark(req.Previous)
}
func (s *script) EndBackup(_ context.Context, snapshot *coord.Snapshot, _ []string) (coord.BackupMark, error) {
	return snapshot.BackupMark, nil
}
func (s *script) Record(context.Context, string, time.Duration, time.Duration) error { return nil }
func (s *script) Export(_ context.Context, r coord.ExportRequest, send func(coord.ExportPage) error) error {
	return s.export(r, send)
}
func (s *script) Watch(
	ctx context.Context, _ coord.Meter, r coord.WatchRequest, send func(coord.WatchUpdate) error,
) error {
	return s.watch(ctx, r, send)
}
func (s *script) Import(_ context.Context, tenant string, versions []coord.KeyVersion) (coord.ImportResult, error) {
	return s.imports(tenant, versions)
}

func (*script) Diverged(context.Context, string, []coord.KeyVersion, int64) ([]string, error) {
	return nil, nil
}
func (s *script) Repair(ctx context.Context, r coord.RepairRequest, callback func(coord.RepairProgress)) error {
	return s.repair(ctx, r, callback)
}
func (s *script) SetTenantLimits(_ context.Context, id string, change coord.LimitsChange) (coord.Tenant, error) {
	return s.setLimits(id, change)
}
func (s *script) SetTenant(_ context.Context, id string, _ coord.SettingsChange) (coord.Tenant, error) {
	return s.setLimits(id, coord.LimitsChange{})
}
func (s *script) Cached(_ context.Context, id string, _ uint64) (*coord.Tenant, error) {
	return &coord.Tenant{ID: id, Keyspace: id}, nil
}
func (s *script) KnownTenant(id string) (coord.Tenant, bool) {
	if s.limits == nil {
		return coord.Tenant{}, false
	}
	limits, known := s.limits(id)
	return coord.Tenant{ID: id, Limits: limits}, known
}

// newServer returns a server with a gate of its own.
func newServer(t testing.TB, requests entry.Options, opts ...Options) *Server {
	t.Helper()
	gate, err := entry.New(requests)
	if err != nil {
		t.Fatal(err)
	}
	o := append(opts, Options{})[0]
	o.Gate = gate
	o.Admin = fakeengine.Admin(gate, requests.Engine)
	server, err := New(o)
	if err != nil {
		t.Fatal(err)
	}
	return server
}

// start serves requests in memory, and returns the server and a connection to it.
func start(t testing.TB, requests entry.Options, opts ...Options) (*Server, *grpc.ClientConn) {
	t.Helper()
	server := newServer(t, requests, opts...)
	lis := bufconn.Listen(1 << 20)
	served := make(chan error, 1)
	go func() { served <- server.Serve(lis) }()
	t.Cleanup(func() {
		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		_ = server.Stop(ctx)
		if err := <-served; err != nil {
			t.Errorf("serve: %v", err)
		}
	})
	return server, dial(t, "passthrough:///memory", grpc.WithContextDialer(
		func(ctx context.Context, _ string) (net.Conn, error) { return lis.DialContext(ctx) }))
}

func dial(t testing.TB, target string, opts ...grpc.DialOption) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient(target, append(opts,
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(64<<20)))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func startClient(t testing.TB, engine *script) coordinatorpb.CoordinatorServiceClient {
	t.Helper()
	_, conn := start(t, entry.Options{Engine: fakeengine.Parts(engine)})
	return coordinatorpb.NewCoordinatorServiceClient(conn)
}

func testContext(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	t.Cleanup(cancel)
	return ctx
}

func listen(t testing.TB) net.Listener {
	t.Helper()
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return lis
}

// failure is the error of an RPC, split into its parts.
type failure struct {
	code     codes.Code
	reason   string
	domain   string
	outcome  string
	message  string
	retryIn  time.Duration
	metadata map[string]string
}

func failureOf(t testing.TB, err error) failure {
	t.Helper()
	if err == nil {
		t.Fatal("the RPC succeeded, want an error")
	}
	st, ok := status.FromError(err)
	if !ok {
		t.Fatalf("error %v is no gRPC status", err)
	}
	f := failure{code: st.Code(), message: st.Message()}
	for _, d := range st.Details() {
		switch d := d.(type) {
		case *errdetails.ErrorInfo:
			f.reason = d.Reason
			f.domain = d.Domain
			f.outcome = d.Metadata["outcome"]
			f.metadata = d.Metadata
		case *errdetails.RetryInfo:
			f.retryIn = d.RetryDelay.AsDuration()
		}
	}
	return f
}

func (f failure) want(t testing.TB, code codes.Code, reason, outcome string) {
	t.Helper()
	if f.code != code || f.reason != reason || f.outcome != outcome || f.domain != "pairdb" {
		t.Errorf("got %v %q of domain %q, outcome %q, message %q; want %v %q of domain %q, outcome %q",
			f.code, f.reason, f.domain, f.outcome, f.message, code, reason, "pairdb", outcome)
	}
}

var errUnexpected = errors.New("the storage engine spoke in tongues")

func (s *script) CheckMove(context.Context, coord.StorageNode) error { return nil }
