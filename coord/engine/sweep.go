package engine

import (
	"context"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// anyUnswept reports whether any node may hold keys that it does not own.
func anyUnswept(t *coord.Topology) bool {
	for i := range t.Nodes {
		if t.Nodes[i].Unswept != 0 && t.Nodes[i].Status != coord.NodeInactive {
			return true
		}
	}
	return false
}

// settledSince returns when the last migration ended.
func settledSince(t *coord.Topology) (at time.Time) {
	for i := range t.Migrations {
		if m := &t.Migrations[i]; m.EndedAt.After(at) {
			at = m.EndedAt
		}
	}
	return at
}

const (
	sweepPage   = 1000
	sweepWindow = 256
)

// tidy sweeps one node, if SweepDelay has passed since the last migration. It
// reports whether there was a node to sweep.
func (m *migrations) tidy(ctx context.Context, v *view) (bool, error) {
	if m.c.wall().Sub(settledSince(&v.topology)) < m.c.options.SweepDelay {
		return false, nil
	}
	for i := range v.topology.Nodes {
		n := &v.topology.Nodes[i]
		if n.Unswept == 0 || n.Status == coord.NodeInactive || v.peers[n.ID].unavailable() != nil {
			continue
		}
		return true, m.sweep(ctx, v, n.ID)
	}
	return false, nil
}

// sweep removes the keys from a node that it does not own. This happens
// between topology changes. Calls of the current epoch go only to a key's
// owners, and the node refuses older epochs, so no key comes back.
func (m *migrations) sweep(ctx context.Context, v *view, id string) error {
	c := m.c
	p := v.peers[id]
	if err := p.unavailable(); err != nil {
		return err
	}
	for after := (*coord.Position)(nil); ; {
		bounded, cancel := context.WithTimeout(ctx, migrationTimeout)
		page, err := p.scan(bounded, coord.ScanRequest{Epoch: v.topology.Epoch, Span: ring.Everything(), After: after, Limit: sweepPage})
		cancel()
		if err != nil {
			return err
		}
		var drops []coord.ScanItem
		for _, item := range page.Items {
			tenant, err := c.tenantOf(ctx, v, item.Position.Keyspace)
			if err != nil {
				return err
			}
			var where placement
			if tenant != nil {
				v.place(&where, tenant.Keyspace, item.Position.Token, tenant.ReplicationFactor)
			}
			if tenant == nil || !contains(where.peers(), p) {
				drops = append(drops, item)
			}
		}
		if err := c.dropAll(ctx, v, p, drops); err != nil {
			return err
		}
		if after = page.Next; after == nil {
			break
		}
	}
	// An older copy of the disk still has the keys.
	if err := c.advance(ctx, []*peer{p}); err != nil {
		return err
	}
	bounded, cancel := context.WithTimeout(ctx, migrationTimeout)
	defer cancel()
	return c.change(bounded, func(t *coord.Topology) (step coord.TopologyStep, err error) {
		step.Next, err = withSwept(t, id, v.topology.Epoch)
		return step, err
	})
}

// dropAll removes versions from a node, unless it holds other versions of
// their keys by now.
func (c *Coordinator) dropAll(ctx context.Context, v *view, p *peer, items []coord.ScanItem) error {
	for len(items) > 0 {
		n := min(len(items), sweepWindow)
		group := newCallGroup()
		calls := make([]coord.Call, n)
		for i := range calls {
			calls[i] = dropCall(v, p, &items[i])
			group.start(p.replica, &calls[i])
		}
		group.wait()
		for i := range calls {
			if err := calls[i].Err; err != nil {
				return fmt.Errorf("remove keys from storage node %s: %w", p.node.ID, err)
			}
		}
		items = items[n:]
		if err := ctx.Err(); err != nil {
			return err
		}
	}
	return nil
}

func dropCall(v *view, p *peer, item *coord.ScanItem) coord.Call {
	call := coord.Call{
		Kind: coord.CallDrop, Keyspace: item.Position.Keyspace, Key: item.Position.Key, Token: item.Position.Token,
		Epoch: v.topology.Epoch, Version: coord.Version{Head: item.Head}, Deadline: time.Now().Add(migrationTimeout),
	}
	heard := p.heard()
	call.Incarnation, call.NodeClock, call.Generation = heard.incarnation, heard.clock, p.disk.generation()
	return call
}
