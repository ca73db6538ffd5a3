package process

import (
	"context"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/rollcall"
	"github.com/pairdb/coordinator/rpc/storage"
)

// requireCoordinators keeps the node unready until the coordinators use it again. Otherwise an orchestrator would stop
// the next node while they still try this node's former address.
func (s *storageNode) requireCoordinators() {
	roster := s.server.Roster()
	if !s.joins && s.outsideCluster() {
		roster.Waive() // No coordinator comes before an operator adds the node, who may wait for its readiness.
	}
	s.health.Require("coordinators", func(context.Context) error { return roster.Ready() })
}

// outsideCluster reports whether the disk shows that the node is no member. The check of the vote reports errors.
func (s *storageNode) outsideCluster() bool {
	held, err := s.store.Catalog(context.Background(), coord.CatalogRequest{})
	if err != nil {
		return false
	}
	if len(held.Topology) == 0 {
		return true
	}
	t, err := coord.DecodeTopology(held.Topology)
	return err == nil && t.Node(s.opts.ID) == nil
}

// callRoll reports to the storage nodes until ctx ends. The engine must have started.
func (c *coordinator) callRoll(ctx context.Context) {
	var own *rollcall.OwnNode
	if c.node != nil {
		own = &rollcall.OwnNode{ID: c.node.opts.ID, Roster: c.node.server.Roster()}
	}
	c.rollCalls.Run(ctx, currentCluster{c}, own)
}

// currentCluster is the rollcall.Cluster of a coordinator's engine, which a reset replaces.
type currentCluster struct{ of *coordinator }

func (c currentCluster) Self() string { return c.of.core.Load().engine.Cluster.Identity.Writer().ID }

func (c currentCluster) Usable() map[string]rollcall.Node {
	usable := map[string]rollcall.Node{}
	for id, p := range c.of.core.Load().engine.Cluster.View().Peers {
		if client, ok := p.Replica.(*storage.Client); ok && client.Session() != 0 && p.Unavailable() == nil {
			usable[id] = client
		}
	}
	return usable
}

func (c currentCluster) HasHintsFor(node string) bool {
	return c.of.core.Load().engine.HasHintsFor(node)
}

func (c currentCluster) Members() int { return len(c.of.core.Load().engine.Cluster.View().Members) }

func (c currentCluster) Excludes(node string) bool {
	t := &c.of.core.Load().engine.Cluster.View().Topology
	return len(t.Nodes) > 0 && t.Node(node) == nil
}

func (c currentCluster) Coordinators(ctx context.Context) ([]coord.RunningCoordinator, error) {
	return c.of.core.Load().engine.Cluster.Coordinators(ctx)
}
