package process

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/pairdb/coordinator/backends"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/config"
	"github.com/pairdb/coordinator/ops/internal/telemetry/health"
	"github.com/pairdb/coordinator/rpc/storage"
)

// newOwnNode returns the storage node that the flag -storage-node adds to a coordinator's process, not yet open, or
// nil without the flag. The node has a health of its own, so that a rebuild does not look like a failed store.
func newOwnNode(p *process, cfg *config.Config) *storageNode {
	own := cfg.OwnNode
	if own == nil {
		for _, n := range cfg.StorageNodes {
			if _, err := os.Stat(filepath.Join(cfg.DataDir, n.ID)); err == nil && cfg.DataDir != "" {
				p.log.Warn(
					"the data directory has a storage node, which this process runs only with the flag -storage-node",
					"node", n.ID)
			}
		}
		return nil
	}
	s := &storageNode{process: p, health: health.New(dependencyLog(p.log)), joins: true}
	s.opts = config.StorageProcess{
		ID: own.ID, DataDir: filepath.Join(cfg.DataDir, own.ID), Sync: true, WatchLog: config.DefaultWatchLog,
		Join: config.Join{Zone: own.Zone},
	}
	s.opts.Memory, s.storeBytes = budgetBothRoles(p.log, own.Memory, cfg.Gate.MaxHeldBytes)
	s.connections = min(storage.DefaultMaxConnections, p.descriptors.Clients/4)
	p.descriptors.Clients -= s.connections
	return s
}

// openOwnNode opens the disk of the process's storage node, if there is one.
func (c *coordinator) openOwnNode() error {
	if c.node == nil {
		return nil
	}
	c.node.ownCaller = c.rollCalls.Process
	c.node.measure(&c.metrics.Page)
	return c.node.open(c.guard.Node, c.traces, &c.metrics.Page)
}

// admit waits until the process is known to belong to the cluster of the metadata store, and then lets its node serve.
func (c *coordinator) admit(ctx context.Context, k *core, store coord.Metadata) error {
	var disk engine.Disk
	if c.node != nil {
		disk = c.node.store
	}
	options := engine.Options{Metadata: store, Connect: c.connector(k), Discovery: k.discovery}
	check := func() (struct{}, error) { return struct{}{}, engine.CheckStart(ctx, options, disk) }
	if _, err := backends.Retry(ctx, waitingFor(c.health, c.log), "verify its membership", check); err != nil {
		return blameDisk(err)
	}
	return c.serveOwnNode()
}

// serveOwnNode starts the process's storage node, if there is one. The node must serve before the engine is opened,
// because processes that start at once need each other's nodes.
func (c *coordinator) serveOwnNode() error {
	if c.node == nil {
		return nil
	}
	own := c.cfg.OwnNode
	coordinators, err := c.bind(own.Listen, fmt.Sprintf("storage_node %q, address =", own.ID))
	if err != nil {
		return err
	}
	c.node.serveCoordinators(coordinators)
	c.log.Info("the storage node serves", "node", own.ID, "address", coordinators.Addr().String(),
		"memory_bytes", c.node.opts.Memory)
	return nil
}

// joinOwnNode tells the cluster the disk, the address and the zone of the process's storage node, in the background.
// A new disk is then rebuilt. Unlike -join, joinOwnNode does not bring back a node that was removed.
func (c *coordinator) joinOwnNode(k *core) {
	if c.node == nil {
		return
	}
	own := c.cfg.OwnNode.StorageNode
	k.keepJoining(func(ctx context.Context) error {
		who, err := c.node.store.Describe(ctx)
		if err != nil {
			return err
		}
		own.UUID = who.UUID
		return k.engine.Members.JoinOwnNode(ctx, own)
	}, "node", own.ID)
}
