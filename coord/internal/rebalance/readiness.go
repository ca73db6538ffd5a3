package rebalance

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/topology"
)

// readiness decides whether a pending migration may begin, and drops the replacements that have lost their reason.
type readiness struct {
	cluster  *cluster.Cluster
	metadata Metadata
}

// check returns what a pending migration waits for, or nil if the migration may begin in v.
func (r readiness) check(ctx context.Context, v *cluster.View, m *coord.Migration) error {
	t := &v.Topology
	if m.Older != 0 || m.Force || (m.Node != "" && t.Node(m.Node) == nil) {
		return nil // Rebalancer.clearDisk, queueRemoval and impossible check these migrations.
	}

	bounded, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	defer cancel()
	factors, err := r.metadata.ReplicationFactors(bounded)
	if err != nil {
		return err
	}

	if m.Kind == coord.MigrationReplace {
		return r.checkReplacement(ctx, v, m, factors)
	}
	if m.Kind == coord.MigrationAdd {
		// A node may be absent for weeks, so this check comes before the costly plan.
		if err := checkTargets(ctx, []*cluster.Peer{v.Peers[m.Node]}); err != nil {
			return err
		}
	}

	planned, err := plannedView(v, *t, m.ID)
	if planned == nil {
		return err
	}
	if err := checkTargets(ctx, targets(planned, rangeMoves(planned, factors), factors)); err != nil {
		return err
	}
	if topology.Unfinished(t, topology.Rebuilds) != nil {
		// A migration that overtakes a rebuild must not get stuck, because the rebuild would then wait behind it.
		return rebuildable(v, *t, m.ID, factors, v.Intact(ctx))
	}
	return nil
}

// checkReplacement returns nil if the other replicas suffice, the new disk responds, and nobody reaches the old disk.
func (r readiness) checkReplacement(ctx context.Context, v *cluster.View, m *coord.Migration, factors []int) error {
	check := func() error {
		if err := checkSources(ctx, v, m, factors); err != nil {
			return err
		}
		return r.checkNewDisk(ctx, m)
	}
	old := v.Topology.Node(m.Node)
	if err := check(); err != nil || old.Address() == m.Joining.Address() {
		return err
	}
	reached, err := r.cluster.Ownership.Reached(ctx, *old)
	if err != nil {
		return err
	}
	if reached {
		return errors.Join(fmt.Errorf("the old disk of node %s still responds", m.Node), r.drop(ctx, m))
	}
	return check() // The search for the old disk may have taken seconds.
}

// confirm is the last check before the topology in which m has begun is stored.
//
// The beginning of a replacement waits for a majority of the nodes. If all were started on empty disks by mistake, that
// majority appears just when the old disks return. So the new disk must still respond once there is a majority.
func (r readiness) confirm(ctx context.Context, m *coord.Migration, begun *coord.Topology) error {
	if m.Kind != coord.MigrationReplace || m.Older != 0 || m.Force {
		return nil
	}
	if err := r.cluster.Catalog().CheckMajority(ctx, begun); err != nil {
		return err
	}
	return r.checkNewDisk(ctx, m)
}

// checkSources returns an error unless the other replicas can rebuild the disk that m replaces. Keys that never had
// another replica do not count, unless the disk is the cluster's only one.
func checkSources(ctx context.Context, v *cluster.View, m *coord.Migration, factors []int) error {
	if v.Topology.Members() == 1 && len(factors) > 0 {
		return fmt.Errorf("%w: node %s has the only disk of the cluster", coord.ErrReplicaUnavailable, m.Node)
	}
	intact := v.Intact(ctx)
	if err := rebuildable(v, v.Topology, m.ID, factors, intact); err != nil {
		return err
	}
	undamaged := func(p *cluster.Peer) bool { return intact(p) && p.Damaged() == nil }
	if err := rebuildable(v, v.Topology, m.ID, factors, undamaged); err != nil {
		return fmt.Errorf("%w: %w", coord.ErrCorrupt, err)
	}
	return nil
}

func (r readiness) checkNewDisk(ctx context.Context, m *coord.Migration) error {
	who, err := r.cluster.Identify(ctx, *m.Joining)
	if err == nil && who.UUID != m.Joining.UUID {
		err = fmt.Errorf("it runs on data directory %s, want %s", who.UUID, m.Joining.UUID)
	}
	if err != nil {
		return &targetError{m.Node, err}
	}
	return nil
}

// dropReturned cancels each replacement that has not begun, and whose old disk responds.
func (r readiness) dropReturned(ctx context.Context) (err error) {
	t := &r.cluster.View().Topology
	for _, n := range t.Nodes {
		if m := t.WaitingReplacement(n.ID); m != nil && r.cluster.Holds(ctx, &n) {
			err = errors.Join(err, r.drop(ctx, m))
		}
	}
	return err
}

// dropObsolete is like dropReturned, but also cancels the replacements whose new disk does not respond. Consent to
// data loss begins all waiting replacements, and must not retire a disk because of a mistake that was undone.
func (r readiness) dropObsolete(ctx context.Context) error {
	if err := r.cluster.Refresh(ctx); err != nil {
		return err
	}
	t := &r.cluster.View().Topology
	for _, n := range t.Nodes {
		if m := t.WaitingReplacement(n.ID); m != nil && (r.cluster.Holds(ctx, &n) || r.checkNewDisk(ctx, m) != nil) {
			if err := r.drop(ctx, m); err != nil {
				return err
			}
		}
	}
	return nil
}

// drop cancels a replacement, unless it has begun or has got another disk meanwhile.
func (r readiness) drop(ctx context.Context, m *coord.Migration) error {
	return change(ctx, r.cluster, func(t *coord.Topology) (coord.Topology, error) {
		if now := t.WaitingReplacement(m.Node); now == nil || now.ID != m.ID || *now.Joining != *m.Joining {
			return *t, cluster.ErrUnchanged
		}
		return topology.Cancel(t, m.ID, r.cluster.Clock.Wall().UTC())
	})
}

// sameJoining reports whether what readiness has found out about the new disk of a migration still holds.
func sameJoining(checked, now *coord.Migration) bool {
	return now.Joining == nil || sameDisk(*checked.Joining, *now.Joining)
}

// sameRing reports whether two topologies have the same epoch, and the same disks at the same addresses.
func sameRing(a, b *coord.Topology) bool {
	return a.Epoch == b.Epoch && slices.EqualFunc(a.Nodes, b.Nodes, sameDisk)
}

func sameDisk(a, b coord.StorageNode) bool { return a.UUID == b.UUID && a.Address() == b.Address() }
