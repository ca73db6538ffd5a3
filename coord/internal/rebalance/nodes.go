package rebalance

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/internal/topology"
	"github.com/pairdb/coordinator/ring"
)

// RegisterNode adds a node from the configuration, unless a node with its id
// is or was a member. It does not contact the node. If members hold keys, the
// node waits until its ranges are copied to it. Registered reports whether the
// node is registered now. A node that was removed stays removed.
func (r *Rebalancer) RegisterNode(ctx context.Context, n coord.StorageNode) (registered bool, err error) {
	if err := topology.CheckNode(n); err != nil {
		return false, err
	}
	err = r.admit(ctx, func(t *coord.Topology, direct bool) (coord.TopologyStep, error) {
		if registered = t.Node(n.ID) != nil; registered || t.Known(n.ID) {
			return coord.TopologyStep{}, cluster.ErrUnchanged
		}
		registered = true
		step, _, err := r.join(ctx, t, n, direct)
		return step, err
	})
	return registered && err == nil, err
}

// AddNode adds a storage node, after asking it for its identity. The returned
// migration copies its ranges to it, and has no id if none is needed. If the
// id is registered with the same UUID, only the node's address and zone are
// updated. Placement uses a new zone after ApplyZones.
// With another UUID, the node replaces a lost disk. It then has no vote until
// its data is rebuilt. AddNode fails with ErrNodeInUse if the id or the data
// directory belongs to another node.
func (r *Rebalancer) AddNode(ctx context.Context, n coord.StorageNode) (begun coord.Migration, err error) {
	if err := topology.CheckNode(n); err != nil {
		return coord.Migration{}, err
	}
	who, err := r.cluster.Identify(ctx, n)
	if err != nil {
		return coord.Migration{}, err
	}
	n.UUID = who.UUID
	err = r.admit(ctx, func(t *coord.Topology, direct bool) (step coord.TopologyStep, err error) {
		if err := topology.CheckDescription(t, n, who); err != nil {
			return coord.TopologyStep{}, err
		}
		begun = coord.Migration{}
		known := t.Node(n.ID)
		switch {
		case known == nil:
			if who.Keys > 0 {
				if !t.Known(n.ID) {
					return coord.TopologyStep{}, fmt.Errorf("%w: the data directory of node %q holds %d keys, but the node was never a member;"+
						" if the metadata store went back in time, run: coordinator recover %s", coord.ErrNodeInUse, n.ID, who.Keys, n.Address())
				}
				// Keys that it held as a former member may have been deleted
				// since.
				n.CleanupEpoch = max(t.Epoch, 1)
			}
			step, begun, err = r.join(ctx, t, n, direct)
			return step, err
		case known.UUID == "" || known.UUID == who.UUID:
			same := *known
			same.UUID, same.Host, same.Port, same.Zone = who.UUID, n.Host, n.Port, cmp.Or(n.Zone, known.Zone)
			if same == *known {
				return coord.TopologyStep{}, cluster.ErrUnchanged
			}
			return coord.TopologyStep{Next: topology.WithNode(t, same)}, nil
		}
		if who.Keys > 0 {
			return coord.TopologyStep{}, fmt.Errorf("%w: node %q has data directory %s, the node at %s has %s, which is not empty",
				coord.ErrNodeInUse, n.ID, known.UUID, n.Address(), who.UUID)
		}
		if r.cluster.Holds(ctx, known) {
			return coord.TopologyStep{}, fmt.Errorf("%w: node id %q is held by the node at %s, which responds; only a lost node can be replaced",
				coord.ErrNodeInUse, n.ID, known.Address())
		}
		n.VirtualNodes = known.VirtualNodes
		if m := topology.Replacement(t, n.ID); m != nil {
			if begun = *m; *m.Joining == n {
				return coord.TopologyStep{}, cluster.ErrUnchanged
			}
			return coord.TopologyStep{Next: topology.WithReplacement(t, n)}, nil
		}
		begun = r.newMigration(coord.MigrationReplace, n.ID)
		begun.Joining = &n
		step.Next, err = topology.Queue(t, begun)
		return step, err
	})
	if err != nil {
		return coord.Migration{}, err
	}
	r.notify()
	return begun, nil
}

// AcceptLostDisks lets the rebuild of a node use the replicas that are left (see
// topology.AcceptLostDisks), and returns its migration. For a node with damaged tables,
// it begins the rebuild.
func (r *Rebalancer) AcceptLostDisks(ctx context.Context, id string) (rebuild coord.Migration, err error) {
	defer r.notify()
	var damaged []ring.Span
	if p := r.cluster.View().Peers[id]; p != nil && p.Unavailable() == nil {
		bounded, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
		who, _ := p.Describe(bounded) // a node that does not respond cannot be healed
		cancel()
		damaged = who.Damaged
	}
	err = r.cluster.ChangeTopology(ctx, func(t *coord.Topology) (step coord.TopologyStep, err error) {
		if damaged != nil && t.Node(id) != nil && topology.Replacement(t, id) == nil {
			m := r.newMigration(coord.MigrationReplace, id)
			m.AcceptLoss = true
			step.Next, err = topology.BeginHealing(t, m, damaged, m.CreatedAt)
		} else {
			step.Next, err = topology.AcceptLostDisks(t, id, r.cluster.Clock.Wall().UTC())
		}
		if err != nil {
			return step, err
		}
		if rebuild = *topology.Replacement(&step.Next, id); step.Next.Version == t.Version {
			return step, cluster.ErrUnchanged
		}
		return step, nil
	})
	return rebuild, err
}

// admit changes the topology for a node that joins. Making it a member directly needs a
// majority of the members. Without one, the node is queued, so that joining never waits.
func (r *Rebalancer) admit(ctx context.Context, decide func(t *coord.Topology, direct bool) (coord.TopologyStep, error)) (err error) {
	for _, direct := range []bool{true, false} {
		err = r.cluster.ChangeTopology(ctx, func(t *coord.Topology) (coord.TopologyStep, error) { return decide(t, direct) })
		if !errors.Is(err, coord.ErrNoQuorum) {
			break
		}
	}
	return err
}

// join adds a new member. While every tenant has more replicas than there are
// members, this needs no copy. Otherwise it takes a migration. A migration is
// also needed if members were lost and so few are left that a quorum may not
// include any of them.
func (r *Rebalancer) join(ctx context.Context, t *coord.Topology, n coord.StorageNode, direct bool) (coord.TopologyStep, coord.Migration, error) {
	factors, err := r.metadata.ReplicationFactors(ctx)
	if err != nil {
		return coord.TopologyStep{}, coord.Migration{}, err
	}
	members := t.Members()
	if direct && !slices.ContainsFunc(factors, func(rf int) bool { return rf <= members || members > 0 && members < protocol.Fence(rf, rf) }) &&
		n.CleanupEpoch == 0 && topology.Unfinished(t, func(*coord.Migration) bool { return true }) == nil {
		return coord.TopologyStep{Next: topology.WithMember(t, n), LeastReplicas: members + 1}, coord.Migration{}, nil
	}
	m := r.newMigration(coord.MigrationAdd, n.ID)
	m.Joining = &n
	next, err := topology.Queue(t, m)
	return coord.TopologyStep{Next: next}, m, err
}

func (r *Rebalancer) newMigration(kind coord.MigrationKind, node string) coord.Migration {
	return coord.Migration{ID: newMigrationID(), Kind: kind, Node: node, CreatedAt: r.cluster.Clock.Wall().UTC()}
}

func newMigrationID() string { return "migration-" + strings.ToLower(rand.Text()[:12]) }

// RemoveNode starts to remove a member. The migration copies its ranges to the
// nodes that take them over.
func (r *Rebalancer) RemoveNode(ctx context.Context, id string, how coord.Removal) (begun coord.Migration, err error) {
	err = r.cluster.ChangeTopology(ctx, func(t *coord.Topology) (step coord.TopologyStep, err error) {
		n := t.Node(id)
		if n == nil {
			return coord.TopologyStep{}, fmt.Errorf("%w: %q", coord.ErrNodeNotFound, id)
		}
		if m := topology.Unfinished(t, func(m *coord.Migration) bool { return m.Node == id }); m != nil {
			switch {
			case !m.Force && (m.Kind != coord.MigrationRemove || !how.AcceptLoss):
				next := "first run: coordinator migration cancel " + m.ID
				if _, err := topology.Cancel(t, m.ID, time.Time{}); err != nil {
					next = "wait for its end"
				}
				return coord.TopologyStep{}, fmt.Errorf("%w: migration %s of node %q has not ended; %s", coord.ErrMigrationConflict, m.ID, id, next)
			case !how.AcceptLoss || m.AcceptLoss:
				return coord.TopologyStep{}, fmt.Errorf("%w: forced migration %s of node %q has not ended", coord.ErrMigrationConflict, m.ID, id)
			}
			// The removal cannot continue without this consent.
			step.Next = topology.AcceptLoss(t, m.ID)
			begun = *step.Next.Migration(m.ID)
			return step, nil
		}
		factors, err := r.metadata.ReplicationFactors(ctx)
		if err != nil {
			return coord.TopologyStep{}, err
		}
		begun = r.newMigration(coord.MigrationRemove, id)
		begun.Force, begun.AcceptLoss = how.Force, how.AcceptLoss
		step.Next, err = r.queueRemoval(t, begun, factors)
		return step, err
	})
	if err != nil {
		return coord.Migration{}, err
	}
	r.notify()
	return begun, nil
}

// queueRemoval adds the removal of a member to the topology, unless tenants would have
// too few replicas or lose data.
func (r *Rebalancer) queueRemoval(t *coord.Topology, m coord.Migration, factors []int) (next coord.Topology, err error) {
	if len(factors) > 0 {
		left, most, least := t.Members()-1, factors[len(factors)-1], factors[0]
		switch {
		case left < most && !m.Force:
			return next, fmt.Errorf("%w: %d nodes would be left, but a tenant has replication factor %d", coord.ErrNodeInUse, left, most)
		case m.Force && !m.AcceptLoss && (least == 1 || left == 0):
			return next, fmt.Errorf("%w: node %q is the only replica of some keys, which would be lost; accept_data_loss allows this", coord.ErrNodeInUse, m.Node)
		}
	}
	if next, err = topology.Queue(t, m); err == nil && m.Force && !m.AcceptLoss {
		available := func(p *cluster.Peer) bool { return p.Unavailable() == nil }
		if failure := rebuildable(r.cluster.View(), next, m.ID, factors, available); failure != nil {
			err = fmt.Errorf("%w: the data of node %q cannot be rebuilt without loss now: %w;"+
				" wait for these nodes, or use accept_data_loss to continue without them", coord.ErrNodeInUse, m.Node, failure)
		}
	}
	return next, err
}

// rebuildable returns an error if too few of the nodes respond that would rebuild
// the data of a lost node. The migration, which is queued in t, would wait for
// them, and so would operations. The check is skipped while another change is in
// progress, or if v lacks a node of t.
func rebuildable(v *cluster.View, t coord.Topology, migration string, factors []int, usable func(*cluster.Peer) bool) error {
	joint, err := topology.Begin(&t, migration, time.Time{})
	if err != nil {
		return nil
	}
	planned, err := v.Planned(joint)
	if err != nil {
		return fmt.Errorf("plan migration %s: %w", migration, err)
	}
	if planned == nil {
		return nil // another coordinator has just added a node
	}
	for _, s := range rangeMoves(planned, factors) {
		if err := s.fenced(planned.Migration, factors, usable); err != nil {
			return err
		}
	}
	return nil
}

// SetReplicationFactor starts to change a tenant's replication factor. It
// returns the tenant as it is before the migration. The migration has no id if
// nothing has to change.
func (r *Rebalancer) SetReplicationFactor(ctx context.Context, id string, replicationFactor int) (before coord.Tenant, begun coord.Migration, err error) {
	if before, err = r.metadata.Tenant(ctx, id); err != nil {
		return coord.Tenant{}, coord.Migration{}, err
	}
	if before.ReplicationFactor == replicationFactor {
		return before, coord.Migration{}, nil
	}
	if err := r.cluster.View().CheckReplicationFactor(replicationFactor); err != nil {
		return coord.Tenant{}, coord.Migration{}, err
	}
	err = r.cluster.ChangeTopology(ctx, func(t *coord.Topology) (step coord.TopologyStep, err error) {
		begun = r.newMigration(coord.MigrationResize, "")
		begun.Tenant, begun.Keyspace, begun.From, begun.To = id, before.Keyspace, before.ReplicationFactor, replicationFactor
		step.Next, err = topology.Queue(t, begun)
		return step, err
	})
	if err != nil {
		return coord.Tenant{}, coord.Migration{}, err
	}
	r.notify()
	return before, begun, nil
}
