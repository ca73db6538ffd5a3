package e2e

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
	link  *link
	kill  func()
	start func()                 // after kill
	busy  sync.Mutex             // held by the fault that disturbs the server
	redis atomic.Pointer[string] // where Redis clients reach a coordinator

	// The rest is for coordinators and storage nodes.
	process *process
	args    []string
	dir     string // data of a storage node
	skewed  string // the program with a wrong clock
}

// run starts the process. If there is a command, it precedes the arguments of the server.
func (s *server) run(command ...string) {
	s.t.Helper()
	if len(command) == 0 {
		command = []string{binary}
	}
	s.process = startProgram(s.t, command[0], servingLine, slices.Concat(command[1:], s.args)...)
	s.link.leadTo(s.process.grpc)
	s.redis.Store(&s.process.redis)
}

// restart stops the process in good order and calls run.
func (s *server) restart(command ...string) {
	s.t.Helper()
	if code := s.process.terminate(); code != 0 {
		s.t.Errorf("%s ended with %d\n%s", s.name, code, s.process.output())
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
	case <-s.process.done:
		s.t.Fatalf("%s has ended by itself: %v", s.name, s.process.err)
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
	rebuilding sync.Mutex // held while a storage node has no vote
	shifted    sync.Mutex // held while the clock of a storage node is wrong
}

// settled returns an error while a topology change is in progress.
func (b *testbed) settled() error {
	var err error
	for _, conn := range b.conns {
		var l *pb.ListMigrationsResponse
		if l, err = pb.NewCoordinatorServiceClient(conn).ListMigrations(b.t.Context(), &pb.ListMigrationsRequest{}); err != nil {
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
		s := &server{t: t, bed: b, name: name, role: role, link: startLink(t)}
		s.kill = func() { s.process.kill() }
		s.start = func() { s.run() }
		b.servers = append(b.servers, s)
		return s
	}
	skewed := ""
	if uses("clock") {
		skewed = buildSkewed(t)
	}

	stores := startProduction(t)
	p := add("postgres", rolePostgres)
	p.link.leadTo(stores.postgres.Address())
	p.kill, p.start = func() { stores.postgres.Kill(t) }, func() { stores.postgres.Start(t) }
	database, err := url.Parse(stores.database)
	must(t, err)
	database.Host = p.link.address
	stores.database = database.String()

	r := add("redis", roleRedis)
	r.link.leadTo(stores.redis.Addr())
	r.kill = func() { must(t, stores.redis.Kill()) }
	r.start = func() { must(t, stores.redis.Restart()) }
	records := fmt.Sprintf("idempotency \"redis\" {\n  address = %q\n  password = %q\n}\n", r.link.address, redisPassword)

	for i := range 2 {
		s := add(fmt.Sprintf("coordinator-%d", i+1), roleCoordinator)
		s.skewed = skewed
		file := filepath.Join(t.TempDir(), "coordinator.hcl")
		must(t, os.WriteFile(file, []byte(stores.config(s.name, "127.0.0.1:0", records, quick+quickRing+"\nredis {\n  listen = \"127.0.0.1:0\"\n}\n")), 0o600))
		s.args = []string{"-config", file}
		s.run()
		conn, err := grpc.NewClient(s.link.address, grpc.WithTransportCredentials(insecure.NewCredentials()))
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
		s.args = []string{"storage", "-id", s.name, "-data", s.dir, "-listen", "127.0.0.1:0", "-sync=false",
			"-advertise", s.link.address, "-join", b.conns[0].Target()}
		s.run()
	}
	b.pair().prepare()
	b.client, err = client.New(b.conns, client.Options{Timeout: 5 * time.Second, Level: client.Quorum})
	must(t, err)
	t.Cleanup(func() { b.client.Close() })
	return b
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// pair is the running coordinators and storage nodes.
func (b *testbed) pair() *pair {
	p := &pair{t: b.t}
	for _, s := range b.servers {
		switch s.role {
		case roleCoordinator:
			p.coordinators = append(p.coordinators, s.process)
		case roleStorage:
			p.storage = append(p.storage, s.process)
		}
	}
	return p
}
