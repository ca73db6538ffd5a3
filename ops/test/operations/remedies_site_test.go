package operations_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/cli"
	"github.com/pairdb/coordinator/ops/internal/telemetry/health"
	"github.com/pairdb/coordinator/ops/internal/verdict"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/frontend"
	"github.com/pairdb/coordinator/ops/test/support/tier"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/grpcapi"
)

// site is three storage nodes and a coordinator in virtual time.
type site struct {
	*cluster.Cluster
	operator
	n1, n2, n3 *cluster.Node
	co         *cluster.Coordinator
	configure  func(*engine.Options) // configure applies to the next start of the coordinator.
	values     map[string]string     // values must be there in the end.
	blocks     []coord.StorageNode   // blocks are the nodes of the configuration.
	input      string                // input is the standard input of commands.

	health *health.Health
	server *frontend.Server
}

func TestVerdict_RemediesHeal(t *testing.T) {
	const quickStories = 5 // The first stories are those of a node that is down.
	for i, story := range clusterStories {
		t.Run(story.name, func(t *testing.T) {
			if i >= quickStories {
				tier.Long(t)
			}
			t.Parallel()
			cluster.InVirtualTime(t, func(t *testing.T) {
				s := newSite(t, story.remedy)
				story.play(s)
				s.finishes()
				s.expectValues(coord.All)
				s.Members()[0].Crash()
				s.expectValues(coord.Quorum)
				s.runs("put", "last", "a write without one node")
			})
		})
	}
}

func newSite(t *testing.T, remedy verdict.Remedy) *site {
	config := cluster.Config{VirtualNodes: 16}
	if remedy == verdict.SwitchIdempotency { // In a later version, any store will do.
		config.Supports = coord.ClusterVersions{Oldest: coord.ClusterVersion8, Newest: coord.ClusterVersion8}
		config.Options = func(o *engine.Options) { o.Supports = config.Supports }
	}
	s := &site{Cluster: cluster.New(t, config), health: health.New(nil)}
	s.operator = operator{t: t, remedy: remedy, command: s.cli}
	s.eventually = func(check func() error) { s.Eventually("status", check) }
	s.n1 = s.Node("n1")
	s.n2 = s.Node("n2")
	s.n3 = s.Node("n3")
	s.co = s.AddCoordinator(func(o *engine.Options) {
		o.Events.Isolated = s.health.Isolated
		if s.configure != nil {
			s.configure(o)
		}
	})
	s.Bootstrap()
	s.values = s.n1.Pad(40)
	s.health.Opened()
	s.health.RingLoaded()
	s.serve()
	t.Cleanup(s.stop)
	return s
}

func (s *site) serve() {
	e := s.co.Engine()
	s.health.DormantIf(e.Cluster.Dormant)
	front := frontend.New(e, entry.Options{})
	observer := verdict.Observer{Health: s.health, Failed: func() uint64 { return 0 }}
	judge := func(nodes []coord.NodeState) (*coordinatorpb.Verdict, []*coordinatorpb.StoreStatus) {
		observer.Quotas.Measure(s.Context(), e.Cluster.Catalog().KnownTenants(), e.Cluster, front.Gate.Limiter())
		observer.Outsiders.Probe(s.Context(), &e.Cluster.View().Topology, s.blocks, e.Cluster)
		return verdict.Judge(observer.Facts(e, nodes)).Message(), nil
	}
	s.server = front.Serve(func(o *grpcapi.Options) { o.Judge = judge })
}

func (s *site) stop() { s.Must(s.server.Stop(context.Background())) }

func (s *site) cli(args ...string) (stdout, stderr string, code int) {
	var out, said strings.Builder
	if !slices.Contains(args, "-tenant") {
		args = append(args, "-tenant", cluster.Tenant)
	}
	code = cli.Run(s.Context(), args, cli.Env{
		Stdin: strings.NewReader(s.input), Stdout: &out, Stderr: &said,
		DialOptions: s.server.DialOptions(),
	})
	return out.String(), said.String(), code
}

// restart restarts the coordinator.
func (s *site) restart(meanwhile func()) {
	s.stop()
	s.co.Shutdown()
	meanwhile()
	s.co.Start()
	s.serve()
}

func (s *site) expectValues(level coord.Level) {
	for key, want := range s.values {
		request := coord.ReadRequest{Tenant: cluster.Tenant, Key: key, Level: level}
		got, err := s.Engine().Locks.Read(s.Context(), coord.Free{}, request)
		if err != nil || string(got.Value) != want {
			s.Fatalf("%s at level %s has %d bytes of another value: %v", key, level, len(got.Value), err)
		}
	}
}

// addNode adds a fourth node.
func (s *site) addNode() {
	s.runs("node", "add", "-virtual-nodes", "32", s.NewNode().ID, "n4:1")
}

// store writes 4 keys for each MiB, named big0, big1, ..., and waits until the nodes have written their tables.
func (s *site) store(mebibytes int) {
	value := make([]byte, 1<<18)
	for i := range 4 * mebibytes {
		_, _ = rand.Read(value)
		s.Put(fmt.Sprint("big", i), string(value))
	}
	time.Sleep(time.Second)
}

// removeConfigured adds a fourth node with a storage_node block, and removes it again. The node keeps running.
func (s *site) removeConfigured() *cluster.Node {
	n := s.NewNode()
	s.blocks = append(s.blocks, n.Registration())
	s.Await(s.Add(n))
	s.Await(s.Remove(n, coord.Removal{}))
	s.reads(degraded, "n4 runs, but is not a member")
	return n
}

// setZones records a zone for each node.
func (s *site) setZones(zones ...string) {
	for i, n := range s.Nodes() {
		s.runs("node", "add", "-zone", zones[i], n.ID, n.ID+":1")
	}
}

// separateHosts follows the advice to make each host a zone, and expects that the keys then survive the loss of n1.
func (s *site) separateHosts() {
	for _, n := range s.Topology().Nodes {
		s.obeys("node add", "ZONE ID HOST:PORT", n.Host+" "+n.ID+" "+n.Address())
	}
	s.obeys("node zones -plan")
	s.obeys("node zones -apply")
	s.finishes()

	for _, n := range s.Members() {
		if n.Registration().Host == s.n1.ID {
			n.Crash()
			defer n.Start()
		}
	}
	s.expectValues(coord.Quorum)
}
