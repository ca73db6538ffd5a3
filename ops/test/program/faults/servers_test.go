//go:build ci || soak

package faults

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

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
	*harness.Member // Member is nil for a store.

	t     *testing.T
	round *round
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
	lives  []*harness.Process // all that it has had
	skewed string             // the program with a wrong clock
}

// run starts the process. If there is a command, it precedes the arguments of the server.
func (s *server) run(command ...string) {
	s.t.Helper()
	if len(command) == 0 {
		command = []string{harness.Program()}
	}
	s.Launcher = command
	s.Start()
	s.started()
}

func (s *server) started() {
	s.lives = append(s.lives, s.Process)
	s.redis.Store(&s.Redis)
}

// restart stops the process in good order and calls run.
func (s *server) restart(command ...string) {
	s.t.Helper()
	s.Stop()
	s.run(command...)
}

// mustRun fails the test if the process has ended by itself.
func (s *server) mustRun() {
	s.t.Helper()
	if s.Member == nil {
		return
	}
	select {
	case <-s.Done:
		s.t.Fatalf("%s has ended by itself: %v", s.name, s.Err)
	default:
	}
}

// api returns a client of coordinator i alone.
func (r *round) api(i int) pb.CoordinatorServiceClient {
	return pb.NewCoordinatorServiceClient(r.conns[i])
}

// settled returns an error while a topology change is in progress.
func (r *round) settled() error {
	var err error
	for i := range r.conns {
		var l *pb.ListMigrationsResponse
		if l, err = r.api(i).ListMigrations(r.t.Context(), &pb.ListMigrationsRequest{}); err != nil {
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

// startServers starts the cluster with a link in front of each server, and a client of both coordinators.
func (r *round) startServers() {
	t := r.t
	uses := func(name string) bool {
		return slices.ContainsFunc(r.faults, func(f fault) bool { return f.name == name })
	}
	c := harness.NewCluster(t, harness.Shape{
		Coordinators: 2, Nodes: 3, Join: true, Idempotency: "redis", Pool: 2, NoTLS: true, NoTokens: true,
		Config: harness.QuickTimeouts + harness.QuickMaintenance + harness.QuickRing,
	})
	r.cluster = c
	addStore := func(role role, address string, kill, start func()) (link string) {
		s := &server{t: t, round: r, name: string(role), role: role, link: harness.StartLink(t)}
		s.kill, s.start = kill, start
		s.link.LeadTo(address)
		r.servers = append(r.servers, s)
		return s.link.Address
	}
	postgres := c.Postgres.Address()
	link := addStore(rolePostgres, postgres, func() { c.Postgres.Kill(t) }, func() { c.Postgres.Start(t) })
	c.Database = strings.Replace(c.Database, postgres, link, 1)
	c.RedisAddress = addStore(roleRedis, c.RedisAddress,
		func() { must(t, c.Redis.Kill()) }, func() { must(t, c.Redis.Restart()) })

	add := func(m *harness.Member, role role) *server {
		s := &server{Member: m, t: t, round: r, name: m.ID, role: role, link: m.AddLink()}
		s.kill, s.start = func() { s.Kill() }, func() { s.run() }
		if uses("clock") {
			s.skewed = buildSkewed(t)
		}
		r.servers = append(r.servers, s)
		return s
	}
	for _, m := range c.Coordinators {
		m.Flags = []string{"-redis-listen", "127.0.0.1:0"}
		r.conns = append(r.conns, c.Via(add(m, roleCoordinator).link.Address).Connect())
	}
	for _, m := range c.Nodes {
		add(m, roleStorage)
		disk := m.Dir
		m.Dir, m.Join = filepath.Join(disk, "data"), r.conns[0].Target()
		if uses("full") {
			must(t, mountDisk(disk))
			t.Cleanup(func() { must(t, runTool("umount", "-l", disk)) })
		}
		if uses("frozen") {
			m.Disk, m.Flags = new(harness.Disk), append(m.Flags, "-sync=true")
		}
	}
	c.Start()
	for _, s := range r.servers {
		if s.Member != nil {
			s.started()
		}
	}
	if uses("damage") {
		r.pad()
	}
	var err error
	r.client, err = client.New(r.conns, client.Options{Timeout: 5 * time.Second, Level: client.Quorum})
	must(t, err)
	t.Cleanup(func() { r.client.Close() })
}
