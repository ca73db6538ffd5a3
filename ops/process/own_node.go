package process

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/config"
	"github.com/pairdb/coordinator/ops/internal/telemetry/health"
)

// newOwnNode returns the storage node that the flag -storage-node adds to a coordinator's process, not yet open, or
// nil without the flag. The node has a health of its own, so that a rebuild does not look like a failed store.
func newOwnNode(p *process, cfg *config.Config) *storageNode {
	own := cfg.OwnNode
	if own == nil {
		for _, n := range cfg.StorageNodes {
			if _, err := os.Stat(filepath.Join(cfg.DataDir, n.ID)); err == nil && cfg.DataDir != "" {
				p.log.Warn("the data directory has a storage node, which this process runs only with the flag -storage-node", "node", n.ID)
			}
		}
		return nil
	}
	s := &storageNode{process: p, health: health.New(dependencyLog(p.log)), joins: true}
	s.opts = config.StorageProcess{ID: own.ID, DataDir: filepath.Join(cfg.DataDir, own.ID), Sync: true, WatchLog: config.DefaultWatchLog}
	s.opts.Memory, s.storeBytes = budgetBothRoles(p.log, own.Memory, cfg.Gate.MaxHeldBytes)
	s.connections = min(maxCoordinators, p.descriptors.Clients/4)
	p.descriptors.Clients -= s.connections
	return s
}

// serveOwnNode starts the process's storage node, if there is one. The node must serve before the stores and the
// engine are opened: processes that start at once need each other's nodes, and the node then stops after the engine.
//
// The engine reaches the node through the network like any other, because the transport rejects a replaced disk.
func (c *coordinator) serveOwnNode() error {
	if c.node == nil {
		return nil
	}
	own := c.cfg.OwnNode
	coordinators, err := c.listen(own.Listen, fmt.Sprintf("storage_node %q, address =", own.ID))
	if err != nil {
		return err
	}
	c.node.measure(&c.metrics.Page)
	if err := c.node.serveCoordinators(coordinators, c.guard.Node, c.traces, &c.metrics.Page); err != nil {
		return err
	}
	c.log.Info("the storage node serves", "node", own.ID, "address", coordinators.Addr().String(), "memory_bytes", c.node.opts.Memory)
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
		// An ordinary restart changes nothing, and so does not need the metadata store.
		if n := k.engine.Cluster.View().Topology.Node(own.ID); n != nil && n.UUID == who.UUID && n.Address() == own.Address() && (own.Zone == "" || n.Zone == own.Zone) {
			return nil
		}
		if reached, err := k.engine.Cluster.Identify(ctx, own); err != nil {
			return err
		} else if reached.UUID != who.UUID {
			return fmt.Errorf("the address %s leads to another process with the node %s; each machine needs its own -storage-node", own.Address(), own.ID)
		}
		_, err = k.engine.Members.AddNodeIf(ctx, own, func(t *coord.Topology) error {
			if t.Known(own.ID) && t.Node(own.ID) == nil {
				return errRemoved
			}
			return nil
		})
		return err
	}, "node", own.ID)
}

var errRemoved = errors.New("the storage node was removed")
