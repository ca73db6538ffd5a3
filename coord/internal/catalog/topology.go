package catalog

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/topology"
	"github.com/pairdb/coordinator/coord/panics"
)

// Topology reads the topology from the store. The result is never older than an earlier result.
func (c *Catalog) Topology(ctx context.Context) (coord.Topology, error) {
	seen, offered := c.memory.topologyIDs()
	t, err := c.fence.Topology(ctx)
	if err != nil {
		return t, err
	}
	return c.admit(ctx, t, seen, offered)
}

// NewerTopology is like Topology, but reports false unless the store has a newer version than the given version.
func (c *Catalog) NewerTopology(ctx context.Context, version uint64) (coord.Topology, bool, error) {
	seen, offered := c.memory.topologyIDs()
	t, newer, err := c.fence.NewerTopology(ctx, version)
	if err == nil && newer {
		t, err = c.admit(ctx, t, seen, offered)
	}
	return t, newer && err == nil, err
}

func (m *memory) topologyIDs() (seen, offered coord.TopologyID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.seen.topology.ID(), m.offered
}

// remember stores t if t is newer than the remembered topology.
func (m *memory) remember(t *coord.Topology) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if t.ID().After(m.seen.topology.ID()) {
		m.seen.topology = *t
	}
}

// admit returns t, which was read from the metadata store, or a newer topology, but only after sending the topology's
// epoch to the storage nodes. seen and offered are the results of memory.topologyIDs from before t was read.
func (c *Catalog) admit(
	ctx context.Context, t coord.Topology, seen, offered coord.TopologyID,
) (coord.Topology, error) {
	id := t.ID()
	if (id == seen || id.After(seen)) && id.Epoch == offered.Epoch && id.Ring == offered.Ring {
		c.memory.remember(&t)
		return t, nil
	}
	r, err := c.compare(ctx, onlyTopology, brief)
	if err != nil {
		return coord.Topology{}, err
	}
	return r.stored.topology, nil
}

// SetTopology stores a topology change, and succeeds once a majority of the members has the change too
// (but see exempt).
// Without a majority, the error wraps a *coord.QuorumError. The change is then normally not stored at all, but a
// forced removal is, and reaches the nodes later.
func (c *Catalog) SetTopology(ctx context.Context, step coord.TopologyStep) error {
	seen := c.memory.recall(onlyTopology).topology
	needsMajority := !exempt(&seen, &step.Next)
	// A store that has gone back in time would give the change a version that hides a later change on the nodes. But
	// the forced removal of a member is stored first, because several removals together may restore a majority.
	confirmsFirst := needsMajority && topology.Unfinished(&step.Next, func(m *coord.Migration) bool {
		return seen.Migration(m.ID) == nil && topology.Rebuilds(m)
	}) == nil

	// Before a new epoch, all records are compared with the nodes. A store that has lost a tenant would otherwise begin
	// a migration that does not copy that tenant's keys.
	s := onlyTopology
	p := brief
	if step.Next.Epoch != seen.Epoch {
		s = everything
		p = decisive
	} else if confirmsFirst {
		p = decisive
	}
	var r *round
	var err error
	if s.all && (resizes(&seen) || resizes(&step.Next) || step.Next.DrainsPromises()) {
		// At most one tenant's keys move. A change of the members moves those of all, and relies on no log of changes.
		r, err = c.compareChanges(ctx, p)
	} else {
		r, err = c.compare(ctx, s, p)
	}
	if err != nil {
		return err
	}

	// The change is based on an outdated topology if the metadata store has just been restored from the nodes.
	if now := r.stored.topology; now.Version != step.Next.Version-1 {
		return fmt.Errorf("%w: the topology has version %d by now", coord.ErrMigrationConflict, now.Version)
	} else if s.all || confirmsFirst {
		if err := r.majorityBefore(&step.Next); err != nil {
			return err
		}
	}
	if step.Next.Version == 1 {
		if err := c.leads.checkFounding(ctx); err != nil {
			return err
		}
	}

	if err := c.fence.SetTopology(ctx, step); err != nil {
		return err
	}
	c.memory.remember(&step.Next)

	// The change is acknowledged only once a majority has it, or a store that goes back in time could lose it.
	s = onlyTopology
	if step.Resize != nil {
		s = scope{tenant: step.Resize.Tenant}
	}
	if needsMajority {
		p = decisive
	}
	if err := c.replicate(ctx, s, p); err != nil && needsMajority {
		return fmt.Errorf("the topology was changed, but too few storage nodes know it yet: %w", err)
	}
	return nil
}

// resizes reports whether a tenant's replication factor is being changed.
func resizes(t *coord.Topology) bool {
	m := t.Current()
	return m != nil && m.Kind == coord.MigrationResize
}

// CheckMajority fails like SetTopology if too few nodes respond for the new epoch of next. It changes no topology.
func (c *Catalog) CheckMajority(ctx context.Context, next *coord.Topology) error {
	r, err := c.compare(ctx, onlyTopology, decisive)
	if err != nil {
		return err
	}
	return r.majorityBefore(next)
}

// majorityBefore returns a *coord.QuorumError unless enough members have replied for a change to next.
func (r *round) majorityBefore(next *coord.Topology) error {
	// The majority must leave out nodes whose data is lost, so the migrations of both topologies are considered.
	now := r.stored.topology
	now.Migrations = slices.Concat(next.Migrations, now.Migrations)
	return r.majority(&now, true)
}

// exempt reports whether a change is acknowledged without a majority, because the change may be what brings a majority
// back: the change says where a node or its new disk is, or an operator has accepted the loss of data.
func exempt(now, next *coord.Topology) bool {
	acceptsLoss := func(m *coord.Migration) bool { return m.AcceptLoss }
	return topology.Unfinished(now, acceptsLoss) != nil || topology.Unfinished(next, func(m *coord.Migration) bool {
		old := now.Migration(m.ID)
		return m.AcceptLoss || (m.Kind == coord.MigrationReplace && m.Joining != nil &&
			(old == nil || old.Joining == nil || *old.Joining != *m.Joining))
	}) != nil || slices.ContainsFunc(next.Nodes, func(n coord.StorageNode) bool {
		old := now.Node(n.ID)
		dropped := now.WaitingReplacement(n.ID) != nil && topology.Unfinished(next, topology.Of(n.ID)) == nil
		if dropped && now.Epoch == next.Epoch {
			return true // Dropping a replacement needs no more nodes than queueing it did.
		}
		return (old == nil && n.UUID == "") ||
			(old != nil && now.Epoch == next.Epoch && (old.UUID != n.UUID || old.Address() != n.Address()))
	})
}

// Replicate returns nil once a majority of the members has the topology that the metadata store has now,
// and the record of the given tenant, unless the id is empty.
func (c *Catalog) Replicate(ctx context.Context, tenant string) error {
	return c.replicate(ctx, scope{tenant: tenant}, decisive)
}

func (c *Catalog) replicate(ctx context.Context, s scope, p timeouts) error {
	r, err := c.compare(ctx, s, p)
	if err == nil {
		err = r.majority(&r.stored.topology, true)
	}
	if err != nil {
		c.Compare() // Run passes the topology to the nodes later.
	}
	return err
}

// AskNodes returns the first topology of at least the given epoch that a node sends. The store is not needed.
func (c *Catalog) AskNodes(ctx context.Context, nodes []coord.StorageNode, epoch uint64) (coord.Topology, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	seen, _ := c.memory.topologyIDs()
	o := offer{copies: c.copies, topologyID: coord.TopologyID{Cluster: seen.Cluster}}
	replies := fanOut(ctx, nodes, o.read)
	var found *coord.Topology
	failure := fmt.Errorf("no storage node has sent the topology of epoch %d", epoch)
	for range nodes {
		r := <-replies
		panics.Resume(r.err)
		if found == nil && r.topology != nil && r.topology.Epoch >= epoch {
			found = r.topology
			cancel()
		} else {
			failure = errors.Join(failure, r.err)
		}
	}
	c.Compare() // The nodes had to be asked for a topology, so Run checks whether the metadata store lost writes.
	if found == nil {
		return coord.Topology{}, failure
	}
	c.memory.remember(found)
	return *found, nil
}
