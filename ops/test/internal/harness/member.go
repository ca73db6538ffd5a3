package harness

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/certs"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/storage"
)

// Member is a machine of a Cluster. It keeps its addresses and its directory while processes come and go.
// A change of a field takes effect at the next start.
type Member struct {
	*Process // Process is the latest one, or nil before the first start.

	ID, Dir string
	// Address is where the coordinator listens, and NodeAddress where the storage node does. Each is empty if the
	// member lacks the role.
	Address, NodeAddress string
	// HTTPListen and RedisListen are the addresses of a coordinator's other ports, if the Shape has them.
	HTTPListen, RedisListen string

	Join     string   // Join is the coordinator with which a separate node registers, or empty.
	Config   string   // Config is added to a coordinator's configuration.
	Issuers  string   // Issuers are further jwt blocks.
	Flags    []string // Flags follow the other arguments.
	Launcher []string // Launcher is the program, or a command that ends with it.
	Disk     *Disk    // Disk may be nil.

	cluster      *Cluster
	virtualNodes int // virtualNodes is 0 for the default.
}

// Start starts a process, and returns the member when it serves.
func (m *Member) Start() *Member {
	m.cluster.T.Helper()
	m.StartUntil(ServingLine)
	return m
}

// StartUntil starts a process, and waits as the function Start does.
func (m *Member) StartUntil(up func(p *Process, line string) bool) {
	m.cluster.T.Helper()
	start := StartProgram
	if m.Disk != nil {
		start = m.Disk.StartProgram
	}
	p := start(m.cluster.T, m.Launcher[0], up, slices.Concat(m.Launcher[1:], m.Args())...)
	p.Endpoint = m.cluster.Via(cmp.Or(m.Address, m.NodeAddress))
	m.Process = p
}

// StartAll starts members at once, and waits until all serve.
func StartAll(members ...*Member) {
	for _, m := range members {
		m.StartUntil(nil)
	}
	for _, m := range members {
		m.AwaitServing()
	}
}

// Stop ends the process gracefully, and fails the test unless the exit code is 0.
func (m *Member) Stop() {
	m.T.Helper()
	if code := m.Terminate(); code != 0 {
		m.T.Errorf("%s ended with %d\n%s", m.ID, code, m.Output())
	}
}

// Restart calls Stop and Start.
func (m *Member) Restart() {
	m.T.Helper()
	m.Stop()
	m.Start()
}

// AddLink returns a link to the member. A separate node advertises the link when it joins.
func (m *Member) AddLink() *Link {
	link := StartLink(m.cluster.T)
	link.LeadTo(cmp.Or(m.Address, m.NodeAddress))
	if m.Address == "" {
		m.Flags = append(m.Flags, "-advertise", link.Address)
	}
	return link
}

// Args returns the arguments of the program, and writes the files that they name.
func (m *Member) Args() []string {
	var role []string
	switch {
	case m.Address == "":
		role = m.nodeArgs()
	case m.NodeAddress == "":
		role = []string{"-config", m.configFile(), "-node-id", m.ID}
	default:
		role = []string{"-config", m.configFile(), "-storage-node", m.ID}
	}
	return slices.Concat(role, []string{"-data", m.Dir, "-ops-listen", "127.0.0.1:0"}, m.Flags)
}

func (m *Member) nodeArgs() []string {
	c := m.cluster
	args := []string{"storage", "-id", m.ID, "-listen", m.NodeAddress, "-sync=false"}
	if !c.shape.NoTLS {
		args = append(args, "-tls-client-ca", c.CA, "-tls-cert", c.PEM("host"), "-tls-key", c.PEM("host-key"))
	}
	if m.Join == "" {
		return args
	}
	if !c.shape.NoTLS {
		args = append(args, "-ca", c.CA)
	}
	if !c.shape.NoTokens {
		args = append(args, "-token-file", writeFile(c.T, "token", c.Sign(m.ID, 24*time.Hour, "storage")))
	}
	return append(args, "-join", m.Join)
}

func (m *Member) configFile() string {
	c := m.cluster
	text := m.Config + "\n"
	tls := ""
	if !strings.Contains(m.Config, `metadata "`) {
		text += c.metadataBlock()
	}
	if !strings.Contains(m.Config, `idempotency "`) {
		text += c.idempotencyBlock()
	}
	if !c.shape.NoTLS {
		pair := set("cert_file", c.PEM("host")) + set("key_file", c.PEM("host-key"))
		tls = block("tls", pair)
		text += block("storage", block("tls", pair, set("ca_file", c.CA)))
	}
	if !c.shape.NoTokens {
		key := block(`key "pairdb"`, set("algorithm", certs.TokenAlgorithm), set("file", c.PEM("token")))
		text += block("auth", block("jwt", set("leeway", "0s"), key), m.Issuers)
	}
	text += block("server", set("listen", m.Address), tls, c.shape.Server)
	if c.shape.HTTP {
		text += block("http", set("listen", m.HTTPListen), tls)
	}
	if c.shape.RedisPort {
		text += block("redis", set("listen", m.RedisListen), tls)
	}
	if !c.shape.Join {
		for _, n := range c.Nodes {
			settings := set("address", n.NodeAddress)
			if n.virtualNodes > 0 {
				settings += set("virtual_nodes", n.virtualNodes)
			}
			text += block(fmt.Sprintf("storage_node %q", n.ID), settings)
		}
	}
	return writeFile(c.T, "pairdb.hcl", text)
}

func block(head string, body ...string) string {
	return head + " {\n" + strings.Join(body, "") + "\n}\n"
}

func set(name string, value any) string { return fmt.Sprintf("%s = %#v\n", name, value) }

// dialNode connects to the storage node as a coordinator would. The caller closes the client.
func (m *Member) dialNode() *storage.Client {
	c := m.cluster
	options := storage.Options{Address: m.NodeAddress}
	if !c.shape.NoTLS {
		tls, err := certs.NewClient(certs.Files{CA: c.CA, Cert: c.PEM("host"), Key: c.PEM("host-key")})
		must.Succeed(c.T, err)
		options.TLS = tls
	}
	node, err := storage.Dial(options)
	must.Succeed(c.T, err)
	return node
}

// Describe asks the storage node for its description.
func (m *Member) Describe() (coord.NodeDescription, error) {
	node := m.dialNode()
	defer node.Close()
	return coord.Describe(m.T.Context(), node)
}

// Topology returns the topology that the storage node holds.
func (m *Member) Topology() (coord.Topology, error) {
	node := m.dialNode()
	defer node.Close()
	catalog, err := coord.Ask(m.T.Context(), node, coord.Header{}, coord.CatalogRequest{})
	if err != nil {
		return coord.Topology{}, err
	}
	return coord.DecodeTopology(catalog.Topology)
}
