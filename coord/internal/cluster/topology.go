package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/internal/topology"
	"github.com/pairdb/coordinator/coord/panics"
)

// watchTopology polls the metadata store, which alone has a node's new address while too few nodes are reachable.
// It also learns the UUIDs of nodes that were unreachable when registered.
func (c *Cluster) watchTopology(ctx context.Context) {
	interval := time.NewTicker(min(c.options.TopologyInterval, time.Second))
	defer interval.Stop()
	learn := time.NewTimer(0)
	defer learn.Stop()
	for changed := c.View().Superseded(); ; {
		select {
		case <-ctx.Done():
			return
		case <-changed:
			changed = c.View().Superseded()
			learn.Reset(0)
		case <-interval.C:
			if !c.StoreDown() {
				c.Report(ctx, "refresh topology", c.refreshWithin(ctx, BackgroundTimeout))
			}
		case <-learn.C:
			if c.learnUUIDs(ctx) {
				learn.Reset(learnInterval)
			}
		}
	}
}

// learnInterval is the pause between attempts to identify nodes that have never responded.
const learnInterval = 500 * time.Millisecond

// learnUUIDs asks each node that lacks a UUID in the topology, and stores the node's UUID there.
// The result reports whether any node lacked a UUID.
func (c *Cluster) learnUUIDs(ctx context.Context) (unknown bool) {
	for _, n := range c.View().Topology.Nodes {
		if n.UUID != "" {
			continue
		}
		unknown = true
		if err := c.learnUUID(ctx, n); !errors.Is(err, coord.ErrReplicaUnavailable) {
			c.Report(ctx, "identify storage node "+n.ID, err)
		}
	}
	return unknown
}

func (c *Cluster) learnUUID(ctx context.Context, n coord.StorageNode) error {
	v := c.View()
	p := v.Peers[n.ID]
	if p == nil {
		return nil
	}
	if err := p.Replica.Unavailable(); err != nil {
		return fmt.Errorf("%w: %w", coord.ErrReplicaUnavailable, err)
	}
	ctx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	who, err := p.Describe(ctx)
	if err != nil {
		return fmt.Errorf("%w: %w", coord.ErrReplicaUnavailable, err)
	}
	if err := topology.CheckDescription(&v.Topology, n, who); err != nil {
		return err
	}
	return c.ChangeTopology(ctx, func(t *coord.Topology) (coord.TopologyStep, error) {
		now := t.Node(n.ID)
		if now == nil || now.UUID != "" {
			// The node was removed, or another coordinator has stored its UUID.
			return coord.TopologyStep{}, ErrUnchanged
		}
		known := *now
		known.UUID = who.UUID
		// The UUID lets the node's migration begin, which places the node by the zone that is recorded by then.
		known.Zone = cmp.Or(known.Zone, who.Zone)
		return coord.TopologyStep{Next: topology.WithNode(t, known)}, nil
	})
}

// Refresh reads the topology from the metadata store now.
func (c *Cluster) Refresh(ctx context.Context) error {
	t, newer, err := c.catalog.NewerTopology(ctx, c.View().Topology.Version)
	if err != nil || !newer {
		return err
	}
	return c.applyTopology(t)
}

// refreshWithin is Refresh with a timeout, so that a silent metadata store leaves time for the caller's next step.
func (c *Cluster) refreshWithin(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return c.Refresh(ctx)
}

// The callback of ChangeTopology returns ErrUnchanged to leave the topology as it is. The command of an operator
// returns ErrRepeated instead, unless the change needs no majority.
var ErrUnchanged = errors.New("nothing to change")

// ErrRepeated is an ErrUnchanged for a change that may have been stored by an earlier attempt, which reached no
// majority of the nodes. ChangeTopology then succeeds only once a majority has the topology.
var ErrRepeated = fmt.Errorf("%w: the change is stored already", ErrUnchanged)

// changeAttempts limits how often ChangeTopology starts over because another coordinator has changed the topology
// in the meantime.
const changeAttempts = 10

// ChangeTopology stores the next version of the topology. decide computes that version from the current
// one, or returns ErrUnchanged. If another coordinator changes the topology first, decide is called again.
func (c *Cluster) ChangeTopology(ctx context.Context, decide func(*coord.Topology) (coord.TopologyStep, error)) error {
	for attempt := 1; ; attempt++ {
		now, err := c.catalog.Topology(ctx)
		if err != nil {
			return err
		}
		step, err := decide(&now)
		if errors.Is(err, ErrRepeated) {
			if err = c.catalog.Replicate(ctx, ""); errors.Is(err, coord.ErrNoQuorum) {
				err = fmt.Errorf("%w: %w", coord.ErrUnconfirmed, err)
			}
			return errors.Join(c.applyTopology(now), err)
		}
		if errors.Is(err, ErrUnchanged) {
			return c.applyTopology(now)
		}
		if err != nil {
			return err
		}

		if now.Cluster == "" {
			step.Next = topology.Founded(step.Next, c.options.Supports.Newest)
		}
		if err := topology.CheckStep(&now, &step); err != nil {
			return c.Violated(err)
		}
		err = c.catalog.SetTopology(ctx, step)
		if errors.Is(err, coord.ErrMigrationConflict) && attempt < changeAttempts {
			continue
		}
		if err != nil {
			return err
		}
		return c.applyTopology(step.Next)
	}
}

// LearnRing fetches a topology of at least the given epoch. LearnRing asks the metadata store, and also the storage
// nodes if the store is slow, is down, or has lost recent writes.
func (c *Cluster) LearnRing(ctx context.Context, epoch uint64) error {
	ctx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	fromStore := make(chan error, 1)
	var asking panics.Group
	asking.Go(func() { fromStore <- c.Refresh(ctx) })
	var failure error
	select {
	case failure = <-fromStore:
	case <-time.After(protocol.SilentAfter):
	}

	if v := c.View(); v.Topology.Epoch < epoch {
		asking.Go(func() {
			select {
			case <-v.Superseded():
				cancel()
			case <-ctx.Done():
			}
		})
		t, err := c.catalog.AskNodes(ctx, v.Topology.Nodes, epoch)
		if err == nil {
			err = c.applyTopology(t)
		}
		failure = errors.Join(failure, err)
	}

	// One source is enough, so the failure of the other does not matter.
	if c.View().Topology.Epoch >= epoch {
		failure = nil
	}
	cancel()
	asking.Wait()
	return failure
}

// CheckRing asks the storage nodes for their epochs, and learns a newer ring if some node has a higher epoch.
// CheckRing serves operations that have too few replicas to send any call, and so never get a StaleRingError.
func (c *Cluster) CheckRing(ctx context.Context) error {
	v := c.View()
	asking, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	var newer atomic.Uint64
	AskEach(v.AllPeers(), func(p *Peer) (any, error) {
		if who, err := coord.Describe(asking, p.Replica); err == nil && who.Epoch > v.Topology.Epoch {
			newer.Store(who.Epoch)
			cancel()
		}
		return nil, nil
	})
	if newer.Load() == 0 {
		return nil
	}
	return c.LearnRing(ctx, newer.Load())
}
