package process

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/pairdb/coordinator/backends/pebble"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/config"
	"github.com/pairdb/coordinator/rpc/storage"
)

// embedded are the storage nodes that run in this process, by id.
type embedded map[string]coord.Replica

func embeddedIDs(cfg *config.Config) (ids []string) {
	for i := range cfg.EmbeddedNodes {
		ids = append(ids, fmt.Sprintf("storage-%d", i+1))
	}
	return ids
}

// openEmbedded opens the embedded storage nodes that the configuration asks for.
func (c *coordinator) openEmbedded(k *core) error {
	k.nodes = embedded{}
	ids := embeddedIDs(k.cfg)
	present := map[string]bool{}
	for _, id := range ids {
		present[id] = pebble.HasNode(filepath.Join(k.cfg.DataDir, id))
	}
	syncs := !c.temporary && !c.inMemory // Only data that is kept is worth the wait for the disk.
	for _, id := range ids {
		o := pebble.NodeOptions{
			ID: id, Version: Version(), Dir: filepath.Join(k.cfg.DataDir, id),
			Sync: syncs, InMemory: c.inMemory, Wall: k.wall,
			MaxOpenFiles: min(maxTables, c.descriptors.Tables/len(ids)),
			Warn:         func(message string) { c.log.Warn(message, "node_id", id) },
		}
		if !c.inMemory {
			o.MemoryBytes = storeMemory(len(ids))
		}
		if k.faults != nil {
			o.Clock = k.faults.Clock
		}
		node, err := pebble.OpenNode(o)
		if err != nil {
			return fmt.Errorf("open embedded storage node %s: %w", id, err)
		}
		k.onClose("embedded storage node "+id, node.Close)
		k.watch(node.Failed())
		if err := checkWholeCluster(node, k.cfg.DataDir, present); err != nil {
			return err
		}
		k.nodes[id] = borrowed{node}
		if k.faults != nil {
			k.nodes[id] = k.faults.Replica(id, borrowed{node})
		}
	}
	if len(ids) > 0 && !syncs && !c.inMemory {
		c.log.Info("embedded storage nodes do not sync, because their directory is temporary; -data DIR keeps the data")
	}
	return nil
}

// checkWholeCluster fails for the disk of a node that has served over the network, unless the disks of all members are
// present. The process would otherwise take the cluster from the other members.
func checkWholeCluster(node *pebble.Node, dir string, present map[string]bool) error {
	held, err := node.Catalog(context.Background(), coord.CatalogRequest{Limit: 1})
	if err != nil || len(held.Topology) == 0 {
		return err
	}
	t, err := coord.DecodeTopology(held.Topology)
	absent := func(n coord.StorageNode) bool { return !present[n.ID] }
	own := t.Node(held.NodeID)
	if own != nil && own.Host != coord.EmbeddedHost && slices.ContainsFunc(t.Nodes, absent) {
		return fmt.Errorf("%w: %s has the disk of storage node %s at %s, whose cluster runs elsewhere;"+
			" give -dev and embedded nodes a directory of their own", coord.ErrWrongCluster, dir, own.ID, own.Address())
	}
	return err
}

// checkEmbedded fails if the embedded nodes would replace the nodes of another process, which is so if their ids are
// registered, but none with its disk. Whether the other process runs makes no difference, because its nodes hold the
// keys. SQLite has no second process.
func (k *core) checkEmbedded(ctx context.Context, t *coord.Topology) (taken error) {
	if k.cfg.Metadata.Postgres == nil {
		return nil
	}
	for _, id := range slices.Backward(embeddedIDs(k.cfg)) {
		registered := t.Node(id)
		if registered == nil {
			continue
		}
		who, err := coord.Describe(ctx, k.nodes[id])
		if err != nil || who.UUID == registered.UUID {
			return err
		}
		taken = fmt.Errorf("the cluster's node %s has another data directory than %s, "+
			"so it belongs to another process. Only one process can have embedded nodes: "+
			"to run a node in each process, replace storage.embedded by storage_node blocks, "+
			"and choose one with -storage-node ID",
			id, filepath.Join(k.cfg.DataDir, id))
	}
	return taken
}

// recoverEmbedded fills the metadata store from the embedded nodes, and reports whether it did. No operator is needed
// if the whole cluster is in this process, because nobody else can be using another store.
func (k *core) recoverEmbedded(ctx context.Context) bool {
	plan, err := k.engine.Cluster.Recover(ctx, k.discovery.Embedded, true)
	if err != nil || slices.ContainsFunc(plan.Nodes, func(n coord.NodeState) bool { return k.nodes[n.ID] == nil }) {
		return false
	}
	_, err = k.engine.Cluster.Recover(ctx, k.discovery.Embedded, false)
	return err == nil
}

// connect returns the replica for a registered storage node: the embedded node, or else a network client
// with the given options.
func (e embedded) connect(n coord.StorageNode, remote storage.Options) (coord.Replica, error) {
	if node := e[n.ID]; node != nil {
		return node, nil
	}
	remote.Address = n.Address()
	remote.NodeID = n.ID
	remote.UUID = n.UUID
	remote.Synced = n.Synced
	return storage.Dial(remote)
}

// borrowed wraps an embedded node so that Close does nothing. The engine closes all replicas, but the process
// owns the embedded nodes, and closes the nodes after the engine.
type borrowed struct{ coord.Replica }

func (borrowed) Close() error { return nil }
