//go:build ci || soak

package faults

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// role is a set of the jobs that a server can have.
type role uint8

const (
	roleStorage role = 1 << iota
	roleCoordinator
	roleRedis
	rolePostgres

	roleCombined = roleStorage | roleCoordinator
)

// has reports whether the sets have a job in common.
func (r role) has(other role) bool { return r&other != 0 }

// shapes are the clusters that TestFaults can disturb. Maintenance is quick, so that it takes place within a round.
var shapes = map[string]harness.Shape{
	"deployed":    {HTTP: true, RedisPort: true, Config: harness.QuickMaintenance + harness.QuickRing},
	"partitioned": {Combined: 7, HTTP: true, RedisPort: true, Config: harness.QuickMaintenance + harness.QuickRing},
	"wide":        {HTTP: true, RedisPort: true, Config: harness.QuickMaintenance + harness.QuickRing},
	"separate": {
		Coordinators: 2, Nodes: 3, Join: true, Idempotency: "redis", Pool: 2, HTTP: true, RedisPort: true,
		Config: harness.QuickTimeouts + harness.QuickMaintenance + harness.QuickRing,
	},
}

// shapeOf returns the cluster of a round. Five rounds of the shape "wide" have every replication factor.
func shapeOf(seed uint64) harness.Shape {
	shape := shapes[*faultsShape]
	switch *faultsShape {
	case "partitioned":
		shape.PartitionBy = rules[seed%uint64(len(rules))]
		shape.ReplicationFactor = [...]int{3, 3, 5, 3, 5}[seed%5]
	case "wide":
		shape.Combined = 7 + int(seed/2%2)
		shape.ReplicationFactor = [...]int{4, 3, 1, 5, 2}[seed%5]
		// If the first nodes share a zone, they also share a group, because no other zone is known yet.
		shape.Zones = [][]string{nil, {"a", "b", "c"}, {"a", "a", "b", "c"}}[seed%3]
		shape.VirtualNodes = [][]int{nil, {100, 200}}[seed%2]
	}
	return shape
}

// server is a process that TestFaults disturbs.
type server struct {
	*harness.Member // Member is nil for a store.

	t     *testing.T
	round *round
	name  string
	role  role
	kill  func()
	start func()     // after kill
	busy  sync.Mutex // held by the fault that disturbs the server
	// unharmed is set for that fault. It runs a step in which the server works, and so excuses no failure.
	unharmed func(step func())
	// links lead to a coordinator's gRPC and HTTP ports, or to another server's only port. The storage node of a
	// combined process has no link, because it listens at the address that the others dial.
	links []*harness.Link
	// These are clients of a coordinator's Redis port. Only the first repeats commands after errors.
	redis, redisOnce *redis.Client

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
	s.lives = append(s.lives, s.Process)
}

// offline ends the process of a storage node, changes its disk, and starts it again.
// A coordinator in that process is unavailable only meanwhile, unlike the node.
func (s *server) offline(orderly bool, change func()) {
	if s.role == roleCombined {
		stopped := fault{name: "offline", roles: roleCoordinator, orderly: orderly}
		o := s.round.beginOutage(outage{fault: stopped, server: s, continued: true})
		defer s.round.endOutage(o)
	}
	if orderly {
		s.Terminate()
	} else {
		s.kill()
	}
	change()
	s.start()
}

// nodeDir returns the directory with the tables of a storage node.
func (s *server) nodeDir() string {
	if s.role == roleCombined {
		return filepath.Join(s.Dir, s.ID)
	}
	return s.Dir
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

// startServers starts the cluster with links in front of its servers.
func (r *round) startServers() {
	t := r.t
	uses := func(name string) bool {
		return slices.ContainsFunc(r.faults, func(f fault) bool { return f.name == name })
	}
	c := harness.NewCluster(t, shapeOf(r.seed))
	r.cluster = c
	linkTo := func(address string) *harness.Link {
		link := harness.StartLink(t)
		link.LeadTo(address)
		return link
	}
	addStore := func(name string, role role, address string, kill, start func()) (link string) {
		s := &server{t: t, round: r, name: name, role: role, links: []*harness.Link{linkTo(address)}}
		s.kill = kill
		s.start = start
		r.servers = append(r.servers, s)
		return s.links[0].Address
	}
	postgres := c.Postgres.Address()
	link := addStore("postgres", rolePostgres, postgres, func() { c.Postgres.Kill(t) }, func() { c.Postgres.Start(t) })
	c.Database = strings.Replace(c.Database, postgres, link, 1)
	if c.Redis != nil {
		c.RedisAddress = addStore("redis", roleRedis, c.RedisAddress,
			func() { must.Succeed(t, c.Redis.Kill()) }, func() { must.Succeed(t, c.Redis.Restart()) })
	}

	add := func(m *harness.Member, role role) *server {
		s := &server{Member: m, t: t, round: r, name: m.ID, role: role, links: []*harness.Link{m.AddLink()}}
		s.kill = func() { s.Kill() }
		s.start = func() { s.run() }
		if uses("clock") {
			s.skewed = buildSkewed(t)
		}
		r.servers = append(r.servers, s)
		return s
	}
	for _, m := range c.Coordinators {
		s := add(m, roleCoordinator)
		s.links = append(s.links, linkTo(m.HTTPListen))
		r.conns = append(r.conns, c.Via(s.links[0].Address).Connect())
		if m.NodeAddress != "" {
			s.role = roleCombined
		}
	}
	delaysSyncs := uses("frozen") || uses("slow-disk") || uses("all-slow")
	for _, m := range c.Nodes {
		if m.Address == "" {
			add(m, roleStorage)
			m.Join = r.conns[0].Target()
			m.Flags = append(m.Flags, fmt.Sprint("-sync=", delaysSyncs))
		}
		disk := m.Dir
		m.Dir = filepath.Join(disk, "data")
		if uses("full") {
			must.Succeed(t, mountDisk(disk))
			t.Cleanup(func() { must.Succeed(t, runTool("umount", "-l", disk)) })
		}
		if delaysSyncs {
			m.Disk = new(harness.Disk)
		}
	}
	c.Start()
	harness.Eventually(t, harness.StartTimeout, func() (err error) {
		r.placement, err = c.Placement()
		return err
	})
	t.Logf(`the tenant "default" is partitioned by %v, and has %d replicas on the nodes %v`,
		r.placement.Rule, r.placement.ReplicationFactor, r.placement.Ring.Nodes())
	for _, s := range r.servers {
		if s.Member != nil {
			s.lives = append(s.lives, s.Process)
		}
	}
	if uses("damage") {
		r.pad("default")
	}
}

// having returns the servers that have one of the roles.
func (r *round) having(roles role) []*server {
	return slices.DeleteFunc(slices.Clone(r.servers), func(s *server) bool { return !s.role.has(roles) })
}

func (r *round) coordinators() []*server { return r.having(roleCoordinator) }
