package process

import (
	"fmt"
	"path/filepath"

	"github.com/pairdb/coordinator/backends/pebble"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/config"
	"github.com/pairdb/coordinator/rpc/storage"
)

// embedded are the storage nodes that run in this process, by id.
type embedded map[string]*pebble.Node

// embeddedHost stands for the address in the registration of an embedded node.
const embeddedHost = "embedded"

func embeddedID(i int) string { return fmt.Sprintf("storage-%d", i+1) }

// openEmbedded opens the embedded storage nodes that the configuration asks for.
func (p *process) openEmbedded(cfg *config.Config, sync bool) (embedded, error) {
	nodes := embedded{}
	for i := range cfg.Storage.Embedded {
		id := embeddedID(i)
		node, err := pebble.OpenNode(pebble.NodeOptions{
			ID: id, Dir: filepath.Join(cfg.DataDir, id), Sync: sync, MemoryBytes: storeMemory(cfg.Storage.Embedded),
			MaxOpenFiles: min(maxTables, p.descriptors.tables/cfg.Storage.Embedded),
			Warn:         func(message string) { p.log.Warn(message, "node_id", id) },
		})
		if err != nil {
			return nil, fmt.Errorf("open embedded storage node %s: %w", id, err)
		}
		p.onClose("embedded storage node "+id, node.Close)
		p.watch(node.Failed())
		nodes[id] = node
	}
	if len(nodes) > 0 && !sync {
		p.log.Info("embedded storage nodes do not sync: acknowledged writes survive a crash of this process, but not of the machine")
	}
	return nodes, nil
}

// connect opens the connection to a registered storage node. The options are
// for nodes in other processes.
func (e embedded) connect(n coord.StorageNode, remote storage.Options) (coord.Replica, error) {
	if node := e[n.ID]; node != nil {
		return borrowed{node}, nil
	}
	remote.Address, remote.NodeID, remote.UUID, remote.Synced = n.Address(), n.ID, n.UUID, n.Synced
	return storage.Dial(remote)
}

// borrowed is an embedded node as the engine gets it. The engine closes its
// replicas, but an embedded node is closed after the engine.
type borrowed struct{ coord.Replica }

func (borrowed) Close() error { return nil }
