package catalog

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/topology"
	"github.com/pairdb/coordinator/coord/panics"
)

// Recover fills an empty or outdated metadata store from storage nodes, of which only Host and Port need to be set.
// All the nodes must respond. The nodes' newest topology is used, even if the store has another ring at that epoch.
// A store that is not the cluster's becomes the cluster's, which fences the former store.
// If plan is true, Recover only reports what would be done.
func (c *Catalog) Recover(ctx context.Context, nodes []coord.StorageNode, plan bool) (coord.Recovery, error) {
	// The coordinators of a store that was founded again keep changing its topology, as they try to add the nodes.
	for attempt := 1; ; attempt++ {
		result, err := c.recoverOnce(ctx, nodes, plan)
		if !errors.Is(err, errStoreChanged) || attempt == maxRecoveries {
			return result, err
		}
	}
}

// maxRecoveries limits the attempts of Recover.
const maxRecoveries = 3

// errStoreChanged means that a recovery has stored nothing, because the store's topology is no longer the one it read.
var errStoreChanged = errors.New("the metadata store has changed during the recovery")

func (c *Catalog) recoverOnce(ctx context.Context, nodes []coord.StorageNode, plan bool) (coord.Recovery, error) {
	k, epoch, err := c.copies.survey(ctx, nodes)
	if err != nil {
		return coord.Recovery{}, err
	}
	var named []coord.StorageNode
	for _, r := range k.reached {
		named = append(named, coord.StorageNode{ID: r.NodeID, UUID: r.UUID, Host: r.node.Host, Port: r.node.Port})
	}

	stored, err := c.load(ctx, everything)
	if err != nil {
		return coord.Recovery{}, err
	}

	found := k.known.topology.ID()
	old := stored.topology.ID()
	newest := &k.known.topology
	if old.After(found) {
		newest = &stored.topology
	}
	if err := c.options.Ownership.MayRecover(ctx, newest, named); err != nil {
		return coord.Recovery{}, err
	}

	switch {
	case found.Foreign(old) && len(stored.tenants) > 0:
		return coord.Recovery{}, fmt.Errorf(
			"%w: the nodes belong to cluster %s, but the metadata store has tenants of cluster %s; use an empty store",
			coord.ErrMigrationConflict, found.Cluster, old.Cluster)
	case k.known.topology.Store != stored.topology.Store:
		if err := c.takeOver(ctx, &k, &stored, epoch, plan); err != nil {
			return coord.Recovery{}, err
		}
	case found.Conflicts(old), c.Stats().Diverged != nil && found.Epoch >= old.Epoch,
		epoch > found.Epoch && (found.Foreign(old) || epoch > old.Epoch):
		// The nodes may have seen another ring under this epoch or a later one. Only a higher epoch replaces that ring
		// everywhere.
		k.known.topology = topology.Reissued(&k.known.topology, epoch)
	}

	restoration := k.restoration(&stored)
	c.leads.completeMove(newest, &restoration.Topology, named)
	result := summary(&restoration, &stored)
	result.Needed = found.Foreign(old) || k.known.ahead(&stored) ||
		!slices.Equal(restoration.Topology.Nodes, stored.topology.Nodes)
	for _, r := range c.copies.readNodes(ctx, restoration.Topology.Nodes, onlyTopology, func(reply) {}) {
		result.Nodes = append(result.Nodes, coord.NodeState{StorageNode: r.node, Unavailable: r.err})
	}
	if plan || !result.Needed {
		return result, nil
	}

	switch _, err := c.restore(ctx, restoration, &stored); {
	case errors.Is(err, coord.ErrMigrationConflict):
		return coord.Recovery{}, fmt.Errorf("%w: %w", errStoreChanged, err)
	case err != nil:
		return coord.Recovery{}, err
	}
	// The restored store is compared with all members, as those that the operator did not name may have newer data.
	_, err = c.compare(ctx, everything, decisive)
	return result, err
}

// completeMove gives the members that were not named the addresses of the seeds, if all named ones have moved to
// theirs. The copies of some stopped machines would otherwise claim the originals of the others.
func (l *leads) completeMove(from, to *coord.Topology, named []coord.StorageNode) {
	for _, n := range named {
		if slices.ContainsFunc(from.Nodes, sameAddress(n)) || !slices.ContainsFunc(l.seeds, sameAddress(n)) {
			return
		}
	}
	for _, s := range l.seeds {
		if n := to.Node(s.ID); n != nil {
			n.Host = s.Host
			n.Port = s.Port
		}
	}
}

// takeOver gives k a topology that names the metadata store, above every epoch of that store and of the members.
func (c *Catalog) takeOver(ctx context.Context, k *comparison, stored *state, epoch uint64, plan bool) error {
	for step := 0; !plan && step < maxSteps && k.consulted != k.known.topology.ID(); step++ {
		// The named nodes may lag. The store is left out, because a fenced store's topology must not reach the nodes.
		named := k.reached
		if _, err := c.consult(ctx, decisive, k, new(state)); err != nil {
			return err
		}
		k.reached = named
	}
	if stored.topology.Cluster == k.known.topology.Cluster {
		epoch = max(epoch, stored.topology.Epoch)
	}
	k.known.topology = topology.Reissued(&k.known.topology, epoch)
	k.known.topology.Store = cmp.Or(stored.topology.Store, rand.Text())
	return nil
}

// survey reads the topology and all tenant records from each node. epoch is the highest epoch that a node has seen.
func (c *copies) survey(ctx context.Context, nodes []coord.StorageNode) (k comparison, epoch uint64, err error) {
	k.known.tenants = map[string]coord.TenantRecord{}
	var topologies []*coord.Topology
	for _, n := range nodes {
		r := c.readNode(ctx, n, everything)
		if r.err != nil {
			return k, 0, fmt.Errorf(
				"%w: no storage node responds at %s; check the address, or leave out a node that is down: %w",
				coord.ErrNoQuorum, n.Address(), r.err)
		}
		k.reached = append(k.reached, r)
	}

	tenants := slices.ContainsFunc(k.reached, func(r reply) bool { return len(r.tenants) > 0 })
	for _, r := range k.reached {
		if !r.belongs() || (tenants && len(r.tenants) == 0) {
			continue // The node's disk may be new, and may have joined the empty store.
		}
		topologies = append(topologies, r.topology)
		if r.TopologyID.Cluster != topologies[0].Cluster {
			return k, 0, fmt.Errorf(
				"%w: the node at %s belongs to cluster %s, others to cluster %s; name the nodes of one cluster",
				coord.ErrInvalidRequest, r.node.Address(), r.TopologyID.Cluster, topologies[0].Cluster)
		}
		epoch = max(epoch, r.Epoch)
		k.known.learnAll(r.tenants)
	}

	if len(topologies) == 0 {
		return k, 0, fmt.Errorf("%w: none of the nodes knows a tenant; name nodes that were members",
			coord.ErrInvalidRequest)
	}
	newest, conflict := newestOf(topologies)
	if conflict {
		return k, 0, fmt.Errorf(
			"%w: the nodes have different rings at epoch %d; name only those that have the right one",
			coord.ErrInvalidRequest, newest.Epoch)
	}
	k.known.topology = *newest
	return k, epoch, c.guard.supports.CheckEpoch(newest.Epoch)
}

func (c *copies) readNode(ctx context.Context, n coord.StorageNode, s scope) reply {
	ctx, cancel := context.WithTimeout(ctx, decisive.majority)
	defer cancel()
	r := reply{node: n}
	o := offer{copies: c, scope: s, state: new(state)}
	r.err = o.read(ctx, &r)
	return r
}

// readNodes reads all nodes concurrently, and returns the replies in their order. Each reply is also passed to
// arrived at once, possibly concurrently.
func (c *copies) readNodes(ctx context.Context, nodes []coord.StorageNode, s scope, arrived func(reply)) []reply {
	replies := make([]reply, len(nodes))
	var all panics.Group
	for i, n := range nodes {
		all.Go(func() {
			replies[i] = c.readNode(ctx, n, s)
			arrived(replies[i])
		})
	}
	all.Wait()
	return replies
}

// sameAddress returns a function that reports whether a node has the id and the address of n.
func sameAddress(n coord.StorageNode) func(coord.StorageNode) bool {
	return func(s coord.StorageNode) bool { return s.ID == n.ID && s.Address() == n.Address() }
}
