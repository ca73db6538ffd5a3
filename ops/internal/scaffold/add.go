package scaffold

import (
	"cmp"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/pairdb/coordinator/ops/internal/certs"
)

// Addition is the result of Add.
type Addition struct {
	*directory
	model *folder // model is the folder from which new hosts get their settings.
	hosts []addedHost
	// lastNode is the highest number that the id of a storage node has ever had.
	lastNode int
	// needsZones is set if the model's zone says nothing about that of a new host.
	needsZones bool
}

// addedHost is a host that was passed to Add.
type addedHost struct {
	name   string
	node   nodeBlock // node is zero if the host is only a coordinator.
	exists bool      // exists is set if the host's folder was complete before.
}

// Add extends the directory that Cluster.Write has filled by hosts that have passed CheckHosts.
// A repeated call completes what an interrupted one has left, and changes nothing else.
func Add(dir string, hosts []string) (*Addition, error) {
	d, err := openDirectory(dir)
	if err != nil {
		return nil, err
	}
	defer d.lock.Close()
	if len(d.folders) == 0 {
		return nil, fmt.Errorf("%s has no hosts/HOST/%s; run init -add in the directory in which init has run",
			dir, configurationFile)
	}

	a := &Addition{directory: d}
	if err := a.read(); err != nil {
		return nil, err
	}
	for _, host := range hosts {
		if err := checkReach(a.model.host, host); err != nil {
			return nil, err
		}
		a.hosts = append(a.hosts, a.assign(host))
	}

	// The blocks come before the new folders, because a repeated call finds the ids of the nodes there.
	if err := runSteps(a.certifyHosts, a.addBlocks, a.writeFolders, a.addAddresses); err != nil {
		return nil, err
	}
	return a, nil
}

// read finds the model and the ids that are used up, and changes nothing.
func (a *Addition) read() error {
	recorded, err := readOptional(filepath.Join(a.dir, authorityDir, lastNodeFile))
	if err != nil {
		return err
	}
	a.lastNode = nodeNumber(strings.TrimSpace(recorded))
	mentions := map[string]int{}
	for _, f := range a.folders {
		a.lastNode = max(a.lastNode, nodeNumber(findSetting(f.unit, nodeFlag)))
		for _, n := range f.config.nodes {
			a.lastNode = max(a.lastNode, nodeNumber(n.id))
			mentions[n.id]++
		}
	}

	// The model is the oldest host. The folder of a removed host may still exist, but fewer files have its block.
	a.model = slices.MinFunc(a.folders, func(x, y *folder) int {
		return cmp.Or(mentions[y.node.id]-mentions[x.node.id], nodeNumber(x.node.id)-nodeNumber(y.node.id))
	})
	zone := a.model.zone()
	differs := slices.ContainsFunc(a.folders, func(f *folder) bool { return f.zone() != zone })
	a.needsZones = differs || (zone != "" && len(a.folders) == 1)
	return nil
}

// nodeNumber returns the number in a result of nodeID, or 0 for any other id.
func nodeNumber(id string) int {
	number, err := strconv.ParseUint(strings.TrimPrefix(id, nodePrefix), 10, 30)
	if err != nil {
		return 0
	}
	return int(number)
}

// assign chooses the storage node of a host. A host that the files already name keeps its node.
func (a *Addition) assign(host string) addedHost {
	if f := a.folderOf(host); f != nil {
		return addedHost{name: f.host, node: f.node, exists: true}
	}
	for _, f := range a.folders {
		if n, found := f.config.nodeOn(host); found {
			return a.ownerOf(n)
		}
	}
	if a.model.node.id == "" {
		return addedHost{name: host}
	}

	// No id is used twice, because a block does not bring back a node that was removed.
	node := nodeBlock{id: nodeID(a.lastNode), host: host, port: a.model.node.port}
	a.lastNode++
	return addedHost{name: host, node: node}
}

// ownerOf returns the host of a block. Its folder has another name if the operator has changed the block's address.
func (a *Addition) ownerOf(n nodeBlock) addedHost {
	for _, f := range a.folders {
		if f.node.id == n.id {
			return addedHost{name: f.host, node: n, exists: true}
		}
	}
	return addedHost{name: n.host, node: n}
}

// newHosts returns the hosts that get a folder.
func (a *Addition) newHosts() []addedHost {
	return slices.DeleteFunc(slices.Clone(a.hosts), func(h addedHost) bool { return h.exists })
}

func (a *Addition) nodes() (nodes []nodeBlock) {
	for _, h := range a.hosts {
		if h.node.id != "" {
			nodes = append(nodes, h.node)
		}
	}
	return nodes
}

func (a *Addition) certifyHosts() error {
	for _, h := range a.newHosts() {
		if err := a.certify(h.name); err != nil {
			return err
		}
	}
	return nil
}

func (a *Addition) addBlocks() error {
	for _, f := range a.folders {
		name := filepath.Join(hostsDir, f.host, configurationFile)
		if err := a.update(name, f.config.text, f.config.text+f.config.missingBlocks(a.nodes())); err != nil {
			return err
		}
	}
	return recordLastNode(a.dir, a.lastNode)
}

// recordLastNode remembers which ids are used up, also after the operator has deleted a host's folder and block.
func recordLastNode(dir string, number int) error {
	return certs.Replace(filepath.Join(dir, authorityDir, lastNodeFile), nodeID(number-1)+"\n", certs.PublicFile)
}

func (a *Addition) writeFolders() error {
	for _, h := range a.newHosts() {
		if err := a.model.copyTo(a.hostDir(h.name), h.node.id, a.nodes(), !a.needsZones); err != nil {
			return err
		}
	}
	return nil
}

// addAddresses adds the hosts to the lists of addresses in the environment of clients.
func (a *Addition) addAddresses() error {
	old, err := readOptional(filepath.Join(a.dir, environmentFile))
	if err != nil {
		return err
	}
	text := old
	for _, variable := range []string{"COORDINATOR_ADDR", "COORDINATOR_HTTP_ADDR"} {
		start, end := findVariable(text, variable)
		list, ok := a.extend(strings.Split(text[start:end], ","))
		if !ok {
			a.warnings = append(a.warnings,
				fmt.Sprintf("%s has no %s that lists the hosts, so none was added there", environmentFile, variable))
			continue
		}
		text = text[:start] + strings.Join(list, ",") + text[end:]
	}
	return a.update(environmentFile, old, text)
}

// extend adds the missing hosts to addresses, with the scheme and the port of another host.
// It reports false if the addresses name no host, but for example a load balancer.
func (a *Addition) extend(addresses []string) ([]string, bool) {
	var scheme, port string
	listed := map[string]bool{}
	for _, address := range addresses {
		itsScheme, host, itsPort := splitAddress(address)
		listed[canonical(host)] = true
		if port == "" && a.folderOf(host) != nil {
			scheme = itsScheme
			port = itsPort
		}
	}
	if port == "" {
		return nil, false
	}

	for _, h := range a.hosts {
		if !listed[canonical(h.name)] {
			addresses = append(addresses, scheme+net.JoinHostPort(h.name, port))
		}
	}
	return addresses, true
}

// NextSteps says what Add has written, and which commands make the hosts members.
func (a *Addition) NextSteps() string {
	var text strings.Builder
	var names, ids []string
	for _, h := range a.hosts {
		names = append(names, h.name)
		ids = append(ids, h.node.id)
		if h.exists {
			fmt.Fprintf(&text, "kept hosts/%s, which already exists\n", h.name)
		} else {
			fmt.Fprintf(&text, "created hosts/%s, with the settings of %s\n", h.name, a.model.host)
		}
	}
	for _, name := range a.updated {
		fmt.Fprintf(&text, "updated %s\n", name)
	}
	if a.needsZones {
		text.WriteString("\nthe cluster has zones, so first put zone = \"NAME\" into each new host's pairdb.hcl\n")
	}

	fmt.Fprintf(&text, "\n%s\n", startCommands(strings.Join(names, " "), names, ids))
	text.WriteString("\nthe order does not matter, and the other hosts need no restart; then:\n  . ./pairdb.env\n")
	if len(a.nodes()) > 0 {
		fmt.Fprintf(&text, awaitMembers, strings.Join(ids, " "))
	}
	text.WriteString("  coordinator status\n")
	return text.String()
}
