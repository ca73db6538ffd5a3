package harness

import (
	"cmp"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/certs"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ring"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// Shape says how a cluster deviates from the one in ops/docs/operations/deploy.md. The zero value is that cluster:
// three processes with both roles, Postgres, idempotency "cluster", TLS and tokens.
type Shape struct {
	// Combined is the number of processes with both roles, if it is not three.
	Combined int
	// Coordinators and Nodes are numbers of processes with one role, which replace the three combined ones.
	Coordinators, Nodes int
	// Join makes those nodes register with -join at each start. The configuration then names no node.
	Join bool
	// NodeFlags are further flags of those nodes, which do not sync unless a flag says so.
	NodeFlags []string

	// Embedded selects SQLite and a Badger store for each coordinator, so that the test needs only Go.
	Embedded bool
	// Idempotency is the label of another idempotency store.
	Idempotency string
	// Pool limits a coordinator's connections to Postgres.
	Pool int

	// Zones and VirtualNodes are given to the combined processes in turn. Each may be empty.
	Zones        []string
	VirtualNodes []int

	// ReplicationFactor is that of the tenant "default", if it is not three.
	ReplicationFactor int
	// PartitionBy is the partition rule of the tenant "default".
	PartitionBy ring.PartitionRule

	NoTLS, NoTokens bool
	// HTTP adds the HTTP API, and RedisPort the port for Redis clients.
	HTTP, RedisPort bool
	// Config is added to the configuration, and Server to its server block. A store's block in Config replaces
	// the generated one.
	Config, Server string
	// Program is another build of the program.
	Program string
}

// Cluster is real processes with their stores. Its Endpoint reaches the first coordinator as an administrator.
// A change of a field takes effect when a member next starts.
type Cluster struct {
	Endpoint
	Stores
	// Coordinators and Nodes list the members by role, so a combined process is in both.
	Coordinators, Nodes []*Member

	shape Shape
	dir   string
}

// StartCluster returns a running cluster with the tenant "default".
func StartCluster(t *testing.T, shape Shape) *Cluster {
	t.Helper()
	c := NewCluster(t, shape)
	c.Start()
	return c
}

// NewCluster starts only the stores, so that a test can adjust the members first.
func NewCluster(t *testing.T, shape Shape) *Cluster {
	t.Helper()
	c := &Cluster{Endpoint: Endpoint{T: t}, Stores: StartStores(t, shape), shape: shape, dir: t.TempDir()}
	issue := []string{"certs", "-authority", c.authority(), "-out", c.dir, "-role", "host", "host"}
	if _, stderr, code := RunCommand(t, nil, issue...); code != 0 {
		t.Fatal(stderr)
	}
	c.setCredentials()
	for i := range shape.Coordinators {
		c.AddCoordinator(fmt.Sprint("coordinator-", i+1))
	}
	for i := range shape.Nodes {
		c.AddNode(fmt.Sprint("storage-", i+1))
	}
	if shape.Coordinators == 0 {
		for i := range cmp.Or(shape.Combined, 3) {
			c.AddCombined(fmt.Sprint("storage-", shape.Nodes+i+1))
		}
	}
	c.GRPC = c.Coordinators[0].Address
	return c
}

// Secure turns on TLS and tokens, for each member at its next start.
func (c *Cluster) Secure() {
	c.shape.NoTLS = false
	c.shape.NoTokens = false
	c.setCredentials()
}

func (c *Cluster) setCredentials() {
	if !c.shape.NoTLS {
		c.CA = c.PEM("ca")
	}
	if !c.shape.NoTokens {
		c.Token = c.Sign("*", 24*time.Hour, "admin")
	}
}

// Path returns the path of a file beside the directories "authority" and "host", which hold the certificates.
func (c *Cluster) Path(name string) string { return filepath.Join(c.dir, name) }

func (c *Cluster) authority() string { return filepath.Join(c.dir, "authority") }

// PEM returns the path of a file that all members have: "ca", "host", "host-key" or "token".
func (c *Cluster) PEM(name string) string { return filepath.Join(c.dir, "host", name+".pem") }

// Sign returns an access token for a tenant. The cluster allows no leeway after ttl.
func (c *Cluster) Sign(tenant string, ttl time.Duration, roles ...string) string {
	claims := certs.Token{KeyID: certs.TokenKeyID, Subject: tenant, Tenants: []string{tenant}, Roles: roles, TTL: ttl}
	token, _, err := certs.Sign(c.authority(), claims)
	must.Succeed(c.T, err)
	return token
}

func (c *Cluster) newMember(id string) *Member {
	launcher := []string{cmp.Or(c.shape.Program, Program())}
	return &Member{cluster: c, ID: id, Dir: c.T.TempDir(), Launcher: launcher}
}

// AddCoordinator adds a coordinator without starting it. The id may be "auto".
func (c *Cluster) AddCoordinator(id string) *Member {
	m := c.newMember(id)
	m.Address = FreeAddress(c.T)
	m.Config = c.shape.Config
	if c.shape.HTTP {
		m.HTTPListen = FreeAddress(c.T)
	}
	if c.shape.RedisPort {
		m.RedisListen = FreeAddress(c.T)
	}
	c.Coordinators = append(c.Coordinators, m)
	return m
}

// AddNode adds a storage node without starting it.
func (c *Cluster) AddNode(id string) *Member {
	m := c.newMember(id)
	m.NodeAddress = FreeAddress(c.T)
	m.Flags = slices.Clone(c.shape.NodeFlags)
	if c.shape.Join && len(c.Coordinators) > 0 {
		m.Join = c.Coordinators[0].Address
	}
	c.Nodes = append(c.Nodes, m)
	return m
}

// AddCombined adds a process with both roles without starting it. The id is that of the storage node.
func (c *Cluster) AddCombined(id string) *Member {
	m := c.AddCoordinator(id)
	m.NodeAddress = FreeAddress(c.T)
	if zones := c.shape.Zones; len(zones) > 0 {
		m.Flags = []string{"-zone", zones[len(c.Nodes)%len(zones)]}
	}
	if weights := c.shape.VirtualNodes; len(weights) > 0 {
		m.virtualNodes = weights[len(c.Nodes)%len(weights)]
	}
	c.Nodes = append(c.Nodes, m)
	return m
}

// Apart returns a cluster with the same shape, stores and authority, but no members. Neither cluster's
// configuration names the members of the other.
func (c *Cluster) Apart() *Cluster {
	other := *c
	other.Coordinators = nil
	other.Nodes = nil
	return &other
}

// Start starts the members that have never run, and creates the tenant "default". It returns when each coordinator
// has written the key "warm" to all replicas.
func (c *Cluster) Start() {
	c.T.Helper()
	order := [][]*Member{c.Nodes, c.Coordinators}
	if c.shape.Join {
		slices.Reverse(order)
	}
	for _, members := range order {
		StartAll(slices.DeleteFunc(slices.Clone(members), func(m *Member) bool { return m.Process != nil })...)
	}
	c.AwaitNodes(len(c.Nodes), StartTimeout)
	for _, m := range c.Coordinators {
		m.AwaitReadiness(StartTimeout, http.StatusOK, "")
	}
	create := []string{"tenant", "create", "default", "-rf", fmt.Sprint(min(len(c.Nodes), c.shape.replicas()))}
	if c.shape.PartitionBy != ring.ByKey { // Earlier releases lack the flag.
		create = append(create, "-partition-by", c.shape.PartitionBy.String())
	}
	c.Expect(0, "created", create...)
	for _, m := range c.Coordinators {
		api := m.Dial()
		Eventually(c.T, StartTimeout, func() error { return Write(c.T, api, "warm", "up", "all") })
	}
}

// All returns an endpoint with the addresses of all coordinators, for the Go client and the command line.
func (c *Cluster) All() Endpoint {
	var addresses []string
	for _, m := range c.Coordinators {
		addresses = append(addresses, m.Address)
	}
	return c.Via(strings.Join(addresses, ","))
}

// AwaitCaughtUp waits until each coordinator reaches all storage nodes, and owes them no writes.
func (c *Cluster) AwaitCaughtUp(within time.Duration) {
	c.T.Helper()
	for _, m := range c.Coordinators {
		api := m.Dial()
		Eventually(c.T, within, func() error {
			status, err := api.GetStatus(c.T.Context(), &pb.GetStatusRequest{})
			for _, n := range status.GetNodes() {
				if !n.GetReachable() || n.GetHints() > 0 || n.GetDirtyRanges() > 0 {
					return fmt.Errorf("%s: %v", m.ID, n)
				}
			}
			return err
		})
	}
}

// replicas returns the replication factor of the tenant "default", if the cluster has enough nodes.
func (s Shape) replicas() int { return cmp.Or(s.ReplicationFactor, coord.UsualReplicationFactor) }

// Placement says where the keys of the tenant "default" are.
type Placement struct {
	ring.Partitioner
	Ring              *ring.Ring
	ReplicationFactor int
}

// Placement returns the placement on the ring that the first storage node holds. That ring must have all nodes.
func (c *Cluster) Placement() (Placement, error) {
	topology, err := c.Nodes[0].Topology()
	if err != nil {
		return Placement{}, err
	}
	if topology.Members() != len(c.Nodes) {
		return Placement{}, fmt.Errorf("the ring has %d of %d nodes", topology.Members(), len(c.Nodes))
	}
	members, err := topology.Ring()
	return Placement{c.partitioner(), members, c.shape.replicas()}, err
}

func (c *Cluster) partitioner() ring.Partitioner {
	return ring.Partitioner{Tenant: "default", Rule: c.shape.PartitionBy}
}

// Replicas returns the ids of the storage nodes that hold a token.
func (p Placement) Replicas(token ring.Token) (ids []string) {
	for _, i := range p.Ring.Replicas(nil, token, p.ReplicationFactor) {
		ids = append(ids, p.Ring.Nodes()[i].ID)
	}
	return ids
}

// Converged returns an error unless all replicas hold the same versions of keys of the tenant "default".
func (c *Cluster) Converged(keys ...string) error {
	holds := func(*Member, ring.Token) bool { return true }
	if len(c.Nodes) > c.shape.replicas() {
		placement, err := c.Placement()
		if err != nil {
			return err
		}
		holds = func(m *Member, token ring.Token) bool { return slices.Contains(placement.Replicas(token), m.ID) }
	}

	first := make([]coord.Head, len(keys))
	holder := make([]string, len(keys))
	for _, m := range c.Nodes {
		node := m.dialNode()
		defer node.Close()
		for deadline := time.Now().Add(2 * time.Second); node.Unavailable() != nil; time.Sleep(5 * time.Millisecond) {
			if time.Now().After(deadline) {
				return fmt.Errorf("%s: %w", m.ID, node.Unavailable())
			}
		}
		for k, key := range keys {
			token := c.partitioner().Token(key)
			if !holds(m, token) {
				continue
			}
			done := make(answer, 1)
			node.Do(&coord.Call{
				Kind: coord.CallHead, Keyspace: "default", Key: key,
				Token:    token,
				Deadline: time.Now().Add(time.Second), Caller: done,
			})
			switch call := <-done; {
			case call.Err != nil:
				return call.Err
			case holder[k] == "":
				holder[k] = m.ID
				first[k] = call.Held.Head
			case call.Held.Compare(&first[k]) != 0:
				return fmt.Errorf("%s: %s holds %v, %s holds %v", key, holder[k], &first[k], m.ID, &call.Held.Head)
			}
		}
	}
	return nil
}

type answer chan *coord.Call

func (a answer) Done(c *coord.Call) { a <- c }
