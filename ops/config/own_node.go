package config

import (
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/certs"
)

// OwnNode is the storage node that a coordinator's process also runs, because of the flag -storage-node.
type OwnNode struct {
	coord.StorageNode // StorageNode is the node's block, with the zone of the process.

	Listen string
	TLS    certs.Files // Connections to the node are plain text if TLS is zero.
	Memory int64       // Memory is the budget of the whole process in bytes. With 0, the cgroup or the machine decides.
}

// ownNode sets c.OwnNode to the block that the flag -storage-node chooses, and names the process after that block.
func (d *decoder) ownNode(c *Config, f Flags) {
	id := f.StorageNode
	report := func(summary, detail string, a ...any) {
		d.reportSetting("flag -storage-node", summary, fmt.Sprintf(detail, a...))
	}
	if id == "" {
		if f.Memory != 0 {
			d.reportSetting("flag -memory", "Missing -storage-node",
				"Without a storage node, GOMEMLIMIT limits the memory.")
		}
		return
	}
	at := slices.IndexFunc(c.StorageNodes, func(n coord.StorageNode) bool { return n.ID == id })
	if at < 0 {
		var ids []string
		for _, n := range c.StorageNodes {
			ids = append(ids, n.ID)
		}
		report("Unknown storage node", "There is no block storage_node %q. The file has blocks for: [%s].",
			id, strings.Join(ids, ", "))
		return
	}
	if strings.HasPrefix(id, ".") || filepath.Base(id) != id {
		report("Invalid storage node id",
			"The id %q is also the name of a directory in data_dir: want no slash, and no dot at the beginning.", id)
	}
	if c.EmbeddedNodes > 0 {
		report("Embedded storage nodes",
			"A process runs either embedded nodes or the node of a block. Set storage { embedded = 0 }.")
	}
	if c.Metadata.SQLite != nil && len(c.StorageNodes) > 1 {
		c.Warnings = append(c.Warnings,
			`metadata "sqlite" serves one coordinator only: if other machines run this file too, `+
				`use metadata "postgres"`)
	}
	// The lowest free id would depend on the order of the starts, and give one machine two unrelated names.
	// But a node's id that looks like a free one may be held by any other coordinator, and the start would fail.
	if c.NodeID == coord.AutoNodeID && !strings.HasPrefix(id, coord.AutoNodeIDPrefix) {
		c.NodeID = id
	}
	c.StorageNodes[at].Zone = c.Engine.Zone
	n := &OwnNode{StorageNode: c.StorageNodes[at], Memory: f.Memory}
	// A name is not resolved. On its own machine, a name often means a loopback address, and the name of a new pod
	// may not exist yet.
	n.Listen = n.Address()
	if net.ParseIP(n.Host) == nil && !IsLoopback(n.Listen) {
		n.Listen = ":" + strconv.Itoa(n.Port)
	}
	if t := c.StorageTLS; t != nil {
		if t.Cert == "" {
			report("Missing certificate", "The node serves with cert_file and key_file of storage { tls { ... } }.")
		}
		t.NodeHost = n.Host
		n.TLS = *t
		if t.CA != "" {
			// The authority may also sign the certificates of applications.
			n.TLS.Names = []string{certs.CoordinatorName}
		}
	}
	if n.TLS.CA == "" && !IsLoopback(n.Listen) && !c.Insecure {
		report("Missing storage { tls { ... } }",
			"Listening on the non-loopback address %s requires client certificates. "+
				"Set ca_file, cert_file and key_file, or allow everyone to read and change all data: "+
				"insecure = true, or the flag -insecure.",
			n.Address())
	}
	c.OwnNode = n
}
