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
  for h in %s; do tar -cC hosts/$h . | ssh $h 'sudo mkdir -p /etc/pairdb &&
    sudo tar -xoC /etc/pairdb && sudo systemctl enable --now /etc/pairdb/pairdb.service'; done`

const awaitMembers = `  for n in %s; do
    until coordinator node list | grep "^$n .* active"; do sleep 1; done; done
`

const awaitReplacement = `
the other hosts need no restart; wait until the new host has its data:
  . ./pairdb.env
  until coordinator health -ops https://%s; do sleep 1; done
  coordinator status
`

// startCommands says how to start hosts, which run the storage nodes with the ids. A shell expands words to the hosts.
func startCommands(words string, hosts, ids []string) string {
	if !isLoopback(hosts[0]) {
		return fmt.Sprintf(startWithSystemd, words)
	}
	text := "start the hosts on this machine, without systemd; their folders get the data and the logs:"
	for i, host := range hosts {
		flag := ""
		if ids[i] != "" {
			flag = " -storage-node " + ids[i]
		}
		text += fmt.Sprintf("\n  coordinator -config hosts/%s/pairdb.hcl%s >>hosts/%[1]s/log 2>&1 &", host, flag)
	}
	return text
}

// NextSteps says what Write has created, and which commands start and use the cluster.
func (c Cluster) NextSteps() string {
	var ids []string
	for i := range c.Hosts {
		ids = append(ids, nodeID(i))
	}
	return fill(nextTemplate,
		"${START}", startCommands("$(ls hosts)", c.Hosts, ids),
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
	for i, peer := range c.Hosts {
		nodes = append(nodes, nodeBlock{nodeID(i), peer, "7000"}.String())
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
