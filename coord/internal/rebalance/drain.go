package rebalance

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/topology"
)

// Promises ends the multi-key promises of storage nodes.
type Promises interface {
	// Drain waits for a few seconds at most, until enough of the nodes have no promise at the draining epoch of v.
	// errs[i] is nil if peers[i] has reported none.
	Drain(ctx context.Context, v *cluster.View, peers []*cluster.Peer, enough cluster.Enough) (errs []error)
}

// drainLinger is how long a draining epoch lasts while no migration tries to begin in it. It covers the pause between
// two attempts.
const drainLinger = 2 * migrationRetryMax

// drainPoll is how often the view is checked for such an epoch.
const drainPoll = 2 * time.Second

// errUndrained is why a migration may not begin while a transaction may be undecided.
var errUndrained = errors.New("transactions from before the migration may not have ended")

// drainer brings about the proof that a migration needs: all multi-key rounds are decided (see topology.Drain).
// It is safe for concurrent use.
type drainer struct {
	cluster  *cluster.Cluster
	metadata Metadata
	promises Promises

	mu     sync.Mutex
	epoch  uint64    // epoch is the last draining epoch that this coordinator has seen.
	usedAt time.Time // usedAt is when that epoch was first seen, or last used.
}

// drain is what the nodes have reported before the beginning of a migration.
type drain struct {
	view *cluster.View // The migration may begin only at the epoch of view, and with its disks.
	// errs[i] is nil if asked[i] has reported no promise.
	asked []*cluster.Peer
	errs  []error
	// optional is set if an operator has accepted the loss of data.
	optional bool
}

// run moves the cluster from the view in which m was checked into a draining epoch, and waits for the promises. The
// result must pass check before m begins. The error is errSuperseded if the ring or a disk has changed.
//
// Even a migration that accepts data loss drains what it can. Its beginning makes all promises void, also those of
// keys whose replicas are intact.
func (d *drainer) run(ctx context.Context, checked *cluster.View, m *coord.Migration) (*drain, error) {
	result := &drain{view: checked, optional: m.AcceptLoss}
	if !topology.NeedsDrain(&checked.Topology) {
		return result, nil
	}

	// Transactions need not take locks for a drain that has no chance.
	result.asked = witnesses(checked, m)
	for _, p := range result.asked {
		result.errs = append(result.errs, p.Unavailable())
	}
	if err := d.check(ctx, result); err != nil {
		return nil, err
	}

	v, err := d.enter(ctx, checked)
	if err != nil {
		return nil, err
	}
	d.use(v)
	defer d.use(v)

	// A tenant that is missing from these factors is younger than the draining epoch, and so has had no promises.
	factors, err := d.factors(ctx, v)
	if err != nil {
		return nil, err
	}
	result.view = v
	result.asked = witnesses(v, m)
	result.errs = d.promises.Drain(ctx, v, result.asked, func(drained []*cluster.Peer) bool {
		return !slices.ContainsFunc(factors, func(rf int) bool { return !v.Covers(rf, drained) })
	})
	return result, ctx.Err()
}

// witnesses returns the members whose reports count. A connection checks the identity of a registered disk, and a node
// rejects the question if its disk is outdated. A damaged node counts, because its promises are apart from its keys.
func witnesses(v *cluster.View, m *coord.Migration) []*cluster.Peer {
	return slices.DeleteFunc(slices.Clone(v.Members), func(p *cluster.Peer) bool {
		return p.Node.UUID == "" || topology.Lost(m, p.Node.ID)
	})
}

// enter returns a view with a draining epoch, and otherwise with the ring and the disks of the checked view.
func (d *drainer) enter(ctx context.Context, checked *cluster.View) (*cluster.View, error) {
	if checked.Topology.DrainsPromises() {
		return checked, nil
	}
	var draining coord.Topology
	err := change(ctx, d.cluster, func(t *coord.Topology) (coord.Topology, error) {
		if !sameRing(&checked.Topology, t) {
			return *t, cluster.ErrUnchanged
		}
		draining = topology.Drain(t)
		return draining, nil
	})
	if err != nil {
		return nil, fmt.Errorf("begin a draining epoch: %w", err)
	}
	v := d.cluster.View()
	if !v.Topology.DrainsPromises() || !sameRing(&draining, &v.Topology) {
		return nil, errSuperseded
	}
	return v, nil
}

// check returns an errUndrained unless the nodes without promises include a member of every quorum. It reads the
// replication factors anew, because the metadata store may have got a lost tenant back.
func (d *drainer) check(ctx context.Context, result *drain) error {
	if result.optional || !topology.NeedsDrain(&result.view.Topology) {
		return nil
	}
	factors, err := d.factors(ctx, result.view)
	if err != nil {
		return err
	}
	for _, rf := range factors {
		if err := result.view.CheckCoverage("wait for promises", rf, result.asked, result.errs); err != nil {
			return fmt.Errorf("%w: %w", errUndrained, err)
		}
	}
	return nil
}

// factors returns the replication factors in use whose keys can have undecided rounds.
func (d *drainer) factors(ctx context.Context, v *cluster.View) ([]int, error) {
	ctx, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	defer cancel()
	factors, err := d.metadata.ReplicationFactors(ctx)
	return slices.DeleteFunc(factors, func(rf int) bool { return !topology.FactorNeedsDrain(&v.Topology, rf) }), err
}

// use notes that a migration tries to begin in the draining epoch of v.
func (d *drainer) use(v *cluster.View) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.epoch = v.Topology.Epoch
	d.usedAt = time.Now()
}

// unusedFor returns for how long this coordinator has seen the draining epoch of v without using it.
func (d *drainer) unusedFor(v *cluster.View) time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.epoch != v.Topology.Epoch {
		d.epoch = v.Topology.Epoch
		d.usedAt = time.Now()
	}
	return time.Since(d.usedAt)
}

// endUnused ends a draining epoch whose migration was withdrawn, or has come to wait for something else.
func (d *drainer) endUnused(ctx context.Context) error {
	v := d.cluster.View()
	if !v.Topology.DrainsPromises() || d.unusedFor(v) < drainLinger {
		return nil
	}
	return change(ctx, d.cluster, func(t *coord.Topology) (coord.Topology, error) {
		if t.Epoch != v.Topology.Epoch {
			return *t, cluster.ErrUnchanged
		}
		return topology.EndDrain(t), nil
	})
}

// recordStall tells all coordinators that a pending migration waits for the promises of a draining epoch.
func (d *drainer) recordStall(ctx context.Context, v *cluster.View, id string) error {
	return change(ctx, d.cluster, func(t *coord.Topology) (coord.Topology, error) {
		m := t.Migration(id)
		if t.Epoch != v.Topology.Epoch || m == nil || !m.EndedAt.IsZero() || topology.DrainStalls(t, m) {
			return *t, cluster.ErrUnchanged
		}
		return topology.WithStalledDrain(t, id), nil
	})
}

// stalledDrain says what an operator can do about a migration that waits for promises.
const stalledDrain = "transactions from before the migration have not ended, and their recovery needs a majority of" +
	" their replicas; bring back the storage nodes that are down or stalled, and the migration begins by itself"
