package engine

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// watchTopology refreshes the topology periodically, because another
// coordinator may have changed it. It also asks nodes for their UUIDs if they
// were registered before they could be reached.
func (c *Coordinator) watchTopology(ctx context.Context) {
	interval := time.NewTicker(c.options.TopologyInterval)
	defer interval.Stop()
	learn := time.NewTimer(0)
	defer learn.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-interval.C:
			c.report(ctx, "refresh topology", c.Refresh(ctx))
			learn.Reset(0)
		case <-learn.C:
			if c.learnUUIDs(ctx) {
				learn.Reset(learnInterval)
				continue
			}
			// This refreshes how full each node is, for metrics.
			_, err := c.Nodes(ctx)
			c.report(ctx, "describe storage nodes", err)
		}
	}
}

// noteChange handles a change that another coordinator may have made.
func (c *Coordinator) noteChange(ctx context.Context, change coord.MetadataEvent) {
	if change.Lost {
		c.tenants.doubt()
	}
	if change.Tenant != "" {
		c.tenants.cache.Invalidate(change.Tenant)
	}
	if change.Topology || change.Lost {
		c.report(ctx, "refresh topology", c.Refresh(ctx))
	}
}

// learnInterval is the pause between attempts to identify nodes that have
// never answered.
const learnInterval = 500 * time.Millisecond

// learnUUIDs asks nodes without a UUID for it and stores the answers. It
// reports whether any are still unknown.
func (c *Coordinator) learnUUIDs(ctx context.Context) (unknown bool) {
	for _, n := range c.view.Load().topology.Nodes {
		if n.UUID != "" {
			continue
		}
		unknown = true
		if err := c.learnUUID(ctx, n); !errors.Is(err, coord.ErrReplicaUnavailable) {
			c.report(ctx, "identify storage node "+n.ID, err)
		}
	}
	return unknown
}

func (c *Coordinator) learnUUID(ctx context.Context, n coord.StorageNode) error {
	v := c.view.Load()
	p := v.peers[n.ID]
	if p == nil {
		return nil
	}
	if err := p.replica.Unavailable(); err != nil {
		return fmt.Errorf("%w: %w", coord.ErrReplicaUnavailable, err)
	}
	ctx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	who, err := p.describe(ctx)
	if err != nil {
		return fmt.Errorf("%w: %w", coord.ErrReplicaUnavailable, err)
	}
	if err := checkDescription(&v.topology, n, who); err != nil {
		return err
	}
	return c.change(ctx, func(t *coord.Topology) (coord.TopologyStep, error) {
		now := t.Node(n.ID)
		if now == nil || now.UUID != "" {
			return coord.TopologyStep{}, errUnchanged // another coordinator was faster
		}
		known := *now
		known.UUID = who.UUID
		return coord.TopologyStep{Next: withNode(t, known)}, nil
	})
}

// Refresh reads the topology from the metadata store now.
func (c *Coordinator) Refresh(ctx context.Context) error {
	t, newer, err := c.metadata.NewerTopology(ctx, c.view.Load().topology.Version)
	if err != nil || !newer {
		return err
	}
	return c.reshape(t)
}

// errUnchanged is returned by a decide function if no change is needed.
var errUnchanged = errors.New("nothing to change")

// changeAttempts limits how often a change is decided again because another
// coordinator has changed the topology in the meantime.
const changeAttempts = 10

// change changes the topology by one step. Decide makes the step from the
// current topology, or returns errUnchanged. If another coordinator is faster,
// it is called again.
func (c *Coordinator) change(ctx context.Context, decide func(*coord.Topology) (coord.TopologyStep, error)) error {
	for attempt := 1; ; attempt++ {
		now, err := c.metadata.Topology(ctx)
		if err != nil {
			return err
		}
		step, err := decide(&now)
		if errors.Is(err, errUnchanged) {
			return c.reshape(now)
		}
		if err != nil {
			return err
		}
		err = c.metadata.SetTopology(ctx, step)
		if errors.Is(err, coord.ErrMigrationConflict) && attempt < changeAttempts {
			continue
		}
		if err != nil {
			return err
		}
		return c.reshape(step.Next)
	}
}
