//go:build ci || soak

package faults

import (
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/pairdb/coordinator/backends/postgrestest"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

type role string

const (
	roleStorage     role = "storage"
	roleCoordinator role = "coordinator"
	roleRedis       role = "redis"
	rolePostgres    role = "postgres"
)

// server is a process that TestFaults disturbs. Others reach it only through its link.
type server struct {
	t     *testing.T
	bed   *testbed
	name  string
	role  role
	link  *harness.Link
	kill  func()
	start func()     // after kill
	busy  sync.Mutex // held by the fault that disturbs the server
	// unharmed is set for that fault. It runs a step in which the server works, and so excuses no failure.
	unharmed func(step func())
	redis    atomic.Pointer[string] // where Redis clients reach a coordinator

	// The rest is for coordinators and storage nodes.
	process *harness.Process
	lives   []*harness.Process // all that it has had
	args    []string
	dir     string        // data of a storage node
	disk    *harness.Disk // of a storage node, if it may freeze
	skewed  string        // the program with a wrong clock
}

// run starts the process. If there is a command, it precedes the arguments of the server.
func (s *server) run(command ...string) {
	s.t.Helper()
	if len(command) == 0 {
		command = []string{harness.Program()}
	}
	start := harness.StartProgram
	if s.disk != nil {
		start = s.disk.StartProgram
	}
	s.process = start(s.t, command[0], harness.ServingLine, slices.Concat(command[1:], s.args)...)
	s.lives = append(s.lives, s.process)
	s.link.LeadTo(s.process.GRPC)
	s.redis.Store(&s.process.Redis)
}

// restart stops the process in good order and calls run.
func (s *server) restart(command ...string) {
	s.t.Helper()
	if code := s.process.Terminate(); code != 0 {
		s.t.Errorf("%s ended with %d\n%s", s.name, code, s.process.Output())
	}
	s.run(command...)
}

// mustRun fails the test if the process has ended by itself.
func (s *server) mustRun() {
	s.t.Helper()
	if s.process == nil {
		return
	}
	select {
	case <-s.process.Done:
		s.t.Fatalf("%s has ended by itself: %v", s.name, s.process.Err)
	default:
	}
}

// testbed is two coordinators, three storage nodes, Postgres and Redis, with a client of
// both coordinators.
type testbed struct {
	t          *testing.T
	servers    []*server
	conns      []*grpc.ClientConn // to the coordinators
	client     *client.Client
	postgres   *postgrestest.Server
	tenants    []string   // with a key "k", and missed by a standby
	rebuilding sync.Mutex // held while a storage node has no vote
	shifted    sync.Mutex // held while the clock of a storage node is wrong
}

// api returns a client of coordinator i alone.
func (b *testbed) api(i int) pb.CoordinatorServiceClient {
	return pb.NewCoordinatorServiceClient(b.conns[i])
}

// settled returns an error while a topology change is in progress.
func (b *testbed) settled() error {
	var err error
	for i := range b.conns {
		var l *pb.ListMigrationsResponse
		if l, err = b.api(i).ListMigrations(b.t.Context(), &pb.ListMigrationsRequest{}); err != nil {
			continue
		}
		for _, m := range l.GetMigrations() {
			if m.GetStatus() == "pending" || m.GetStatus() == "in_progress" {
				return fmt.Errorf("%s of %s is %s", m.GetType(), m.GetNodeId(), m.GetStatus())
			}
		}
		return nil
	}
	return err
}

func startTestbed(t *testing.T, faults []fault) *testbed {
	t.Helper()
	uses := func(name string) bool {
		return slices.ContainsFunc(faults, func(f fault) bool { return f.name == name })
	}
	b := &testbed{t: t}
	add := func(name string, role role) *server {
		s := &server{t: t, bed: b, name: name, role: role, link: harness.StartLink(t)}
		s.kill = func() { s.process.Kill() }
		s.start = func() { s.run() }
		b.servers = append(b.servers, s)
		return s
	}
	skewed := ""
	if uses("clock") {
		skewed = buildSkewed(t)
	}

	stores := harness.StartProduction(t)
	b.postgres = stores.Postgres
	p := add("postgres", rolePostgres)
	p.link.LeadTo(stores.Postgres.Address())
	p.kill, p.start = func() { stores.Postgres.Kill(t) }, func() { stores.Postgres.Start(t) }
	database, err := url.Parse(stores.Database)
	must(t, err)
	database.Host = p.link.Address
	stores.Database = database.String()

	r := add("redis", roleRedis)
	r.link.LeadTo(stores.Redis.Addr())
	r.kill = func() { must(t, stores.Redis.Kill()) }
	r.start = func() { must(t, stores.Redis.Restart()) }
	records := fmt.Sprintf("idempotency \"redis\" {\n  address = %q\n  password = %q\n}\n", r.link.Address, harness.RedisPassword)

	for i := range 2 {
		s := add(fmt.Sprintf("coordinator-%d", i+1), roleCoordinator)
		s.skewed = skewed
		file := filepath.Join(t.TempDir(), "coordinator.hcl")
		must(t, os.WriteFile(file, []byte(stores.Config(s.name, "127.0.0.1:0", records, harness.QuickMaintenance+harness.QuickRing+"\nredis {\n  listen = \"127.0.0.1:0\"\n}\n")), 0o600))
		s.args = []string{"-config", file}
		s.run()
		conn, err := grpc.NewClient(s.link.Address, grpc.WithTransportCredentials(insecure.NewCredentials()))
		must(t, err)
		t.Cleanup(func() { conn.Close() })
		b.conns = append(b.conns, conn)
	}
	for i := range 3 {
		s := add(fmt.Sprintf("storage-%d", i+1), roleStorage)
		s.skewed = skewed
		disk := t.TempDir()
		if uses("full") {
			must(t, mountDisk(disk))
			t.Cleanup(func() { must(t, runTool("umount", "-l", disk)) })
		}
		s.dir = filepath.Join(disk, "data")
		if uses("frozen") {
			s.disk = new(harness.Disk)
		}
		s.args = []string{"storage", "-id", s.name, "-data", s.dir, "-listen", "127.0.0.1:0", fmt.Sprint("-sync=", s.disk != nil),
			"-advertise", s.link.Address, "-join", b.conns[0].Target()}
		s.run()
	}
	b.pair().Prepare()
	if uses("damage") {
		b.pad()
	}
	b.client, err = client.New(b.conns, client.Options{Timeout: 5 * time.Second, Level: client.Quorum})
	must(t, err)
	t.Cleanup(func() { b.client.Close() })
	return b
}

// pair is the running coordinators and storage nodes.
func (b *testbed) pair() *harness.Pair {
	p := &harness.Pair{T: b.t}
	for _, s := range b.servers {
		switch s.role {
		case roleCoordinator:
			p.Coordinators = append(p.Coordinators, s.process)
		case roleStorage:
			p.Storage = append(p.Storage, s.process)
		}
	}
	return p
}
