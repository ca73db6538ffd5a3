package scaffold

import (
	_ "embed" // The templates are files.
	"fmt"
	"net"
	"path/filepath"
	"strconv"
	"strings"
)

var (
	//go:embed templates/pairdb.hcl
	configurationTemplate string
	//go:embed templates/pairdb.env
	environmentTemplate string
	//go:embed templates/next.txt
	nextTemplate string
)

const startWithSystemd = `start the hosts, which need the program as /usr/local/bin/coordinator:
  for h in $(ls hosts); do tar -cC hosts/$h . | ssh $h 'sudo mkdir -p /etc/pairdb &&
    sudo tar -xoC /etc/pairdb && sudo systemctl enable --now /etc/pairdb/pairdb.service'; done`

// NextSteps says what Write has created, and which commands start and use the cluster.
func (c Cluster) NextSteps() string {
	start := startWithSystemd
	if isLoopback(c.Hosts[0]) {
		start = "start the hosts on this machine, without systemd; their folders get the data and the logs:"
		for i, host := range c.Hosts {
			start += fmt.Sprintf(
				"\n  coordinator -config hosts/%s/pairdb.hcl -storage-node %s >>hosts/%[1]s/log 2>&1 &",
				host, nodeID(i))
		}
	}
	return fill(nextTemplate,
		"${START}", start,
		"${REPLICAS}", strconv.Itoa(min(Replicas, len(c.Hosts))),
		"${CONSOLE}", net.JoinHostPort(c.Hosts[0], "9090"))
}

func (c Cluster) configuration(host string) string {
	// A host listens on all interfaces. On the host itself, its name may mean a loopback address, or that of a NAT.
	listen := ":"
	dataDir := "/var/lib/pairdb"
	if isLoopback(host) { // The hosts of a trial share one machine, and need no privileges.
		listen = net.JoinHostPort(host, "")
		dataDir = filepath.Join(c.Dir, hostsDir, host, "data")
	}
	var nodes []string
	for i, address := range c.addresses("", "7000") {
		nodes = append(nodes, fmt.Sprintf("storage_node %q { address = %q }", nodeID(i), address))
	}
	return fill(configurationTemplate,
		"${DATA_DIR}", quoteHCL(dataDir),
		"${POSTGRES}", quoteHCL(c.Postgres),
		"${LISTEN}", listen,
		"${NODES}", strings.Join(nodes, "\n"))
}

func (c Cluster) environment(token string) string {
	return fill(environmentTemplate,
		"${GRPC}", strings.Join(c.addresses("", "50051"), ","),
		"${HTTP}", strings.Join(c.addresses("https://", "50080"), ","),
		"${OPS}", c.addresses("https://", "9090")[0],
		"${CA}", strings.ReplaceAll(c.path(caFile), "'", `'\''`),
		"${TOKEN}", token)
}

// addresses returns the address of a port on each host, after a prefix.
func (c Cluster) addresses(prefix, port string) (all []string) {
	for _, host := range c.Hosts {
		all = append(all, prefix+net.JoinHostPort(host, port))
	}
	return all
}

// fill replaces the first string of each pair by the second, in one pass, so a value may look like a placeholder.
func fill(template string, pairs ...string) string {
	return strings.NewReplacer(pairs...).Replace(template)
}

// quoteHCL returns a string literal in which HCL finds nothing to interpolate.
func quoteHCL(s string) string { return fill(strconv.Quote(s), "${", "$${", "%{", "%%{") }
