package rebalance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/topology"
)

// copied is how far this coordinator has got with copying a migration's data.
type copied struct {
	id string
	coord.MigrationProgress
}

const (
	migrationInterval = 500 * time.Millisecond
	migrationPoll     = 2 * time.Second // migrationPoll is the longest pause between reads of the topology.
	migrationRetryMax = 5 * time.Second
	maxCopyWindow     = 64 // maxCopyWindow limits the keys that are copied concurrently.
	checkpointEvery   = time.Second
)

// notify makes migrate look for migrations now, if this coordinator runs the migrations.
func (r *Rebalancer) notify() {
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

// migrate runs migrations until ctx ends.
func (r *Rebalancer) migrate(ctx context.Context) {
	tick := time.NewTicker(migrationInterval)
	defer tick.Stop()
	retry := backoff.Backoff{First: migrationInterval, Limit: migrationRetryMax}
	for ctx.Err() == nil {
		more, err := r.step(ctx)
		if err != nil && ctx.Err() == nil {
			r.cluster.Report(ctx, "change the topology", err)
			backoff.Wait(ctx, retry.Next(), r.wake)
			continue
		}
		retry.Reset()
		if more {
			continue
		}
		select {
		case <-ctx.Done():
		case <-r.wake:
		case <-tick.C:
		}
	}
}

// step does the next piece of a migration or cleanup. more is true if step should be called again at once.
func (r *Rebalancer) step(ctx context.Context) (more bool, err error) {
	v := r.cluster.View()
	idle := v.Migration == nil && topology.Pending(&v.Topology) == nil && !topology.NeedsCleanup(&v.Topology)
	if idle && time.Since(r.polled) < migrationPoll {
		return false, nil // An idle Rebalancer rarely polls the topology: the view already follows the nodes.
	}

	r.polled = time.Now()
	bounded, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	err = r.cluster.Refresh(bounded)
	cancel()
	if err != nil {
		return false, err
	}

	v = r.cluster.View()
	if v.Migration != nil {
		return true, r.note(v.Migration.ID, withWayOut(v.Migration, r.execute(ctx, v)))
	}
	for _, next := range topology.Pending(&v.Topology) {
		err := withWayOut(next, r.ready.check(ctx, v, next))
		if err == nil {
			more, err = r.start(ctx, v, next)
			// A rebuild whose drain lacks nodes may need a later migration that accepts their loss.
			overtaken := next.Kind == coord.MigrationReplace || errors.As(err, new(*roomError)) ||
				(topology.Rebuilds(next) && errors.Is(err, errUndrained))
			if err == nil || !overtaken {
				return more, r.note(next.ID, err)
			}
		}
		// A migration that cannot begin holds up neither the others nor the cleanup, and may wait for a long time.
		if err.Error() != r.waiting(next.ID) {
			r.cluster.Report(ctx, "begin migration "+next.ID, r.note(next.ID, err))
		}
	}
	return r.cleanUpNext(ctx, v)
}

// start prepares the nodes for a pending migration, or begins the migration. The results are those of step.
func (r *Rebalancer) start(ctx context.Context, v *cluster.View, next *coord.Migration) (more bool, err error) {
	if must := topology.NodesToClean(&v.Topology, next); len(must) > 0 {
		for i, err := range r.cleanUp(ctx, v, must) {
			id := must[i]
			if err != nil && v.Peers[id].Unavailable() != nil && r.giveUp(ctx, id) == nil {
				err = nil
			}
			if err != nil {
				return false, fmt.Errorf("remove keys that node %s does not own, before it receives more: %w", id, err)
			}
		}
		return true, nil
	}
	if err := r.checkRoom(ctx, &v.Topology, next); err != nil {
		return false, err
	}
	if next.Older != 0 {
		cleared, err := r.clearDisk(ctx, v, next)
		if err != nil {
			return false, err
		}
		if !cleared { // An operator has accepted the outdated disk, or has put the up-to-date disk back.
			return true, r.CancelMigration(ctx, next.ID)
		}
	}
	return true, withWayOut(next, r.drainAndBegin(ctx, v, next))
}

// giveUp ensures that the data of a node never counts again, even if the node returns.
// giveUp fails unless the node is being removed by force.
func (r *Rebalancer) giveUp(ctx context.Context, id string) error {
	return change(ctx, r.cluster, func(t *coord.Topology) (coord.Topology, error) {
		return topology.WithLostDisk(t, id)
	})
}

// withWayOut extends the error of a migration that waits for nodes with the command that continues without the nodes.
func withWayOut(m *coord.Migration, err error) error {
	way := "coordinator migration cancel " + m.ID
	if target, ok := errors.AsType[*targetError](err); ok {
		if m.Kind == coord.MigrationReplace {
			way = "start " + target.node + " on another machine, with an empty disk"
		}
		return fmt.Errorf("%w; start that node, or if it is gone for good: %s", err, way)
	}
	if !errors.Is(err, coord.ErrReplicaUnavailable) && !errors.Is(err, coord.ErrNoQuorum) {
		return err
	}
	switch {
	case m.Kind == coord.MigrationReplace && blamesDamage(err):
		return fmt.Errorf("%w; to do without the damaged ranges: %s", err, acceptLoss(m.Node, m.Joining.Address()))
	case m.Kind == coord.MigrationReplace:
		way = "start them with empty disks, and run: " + acceptLoss(m.Node, m.Joining.Address())
	case m.Kind == coord.MigrationRemove && !m.Force:
		way += ", or: " + coord.Command("node remove -force -accept-data-loss", m.Node)
	case m.Force:
		way = coord.Command("node remove -force -accept-data-loss", m.Node)
	}
	return fmt.Errorf("%w; if these nodes or their disks are lost for good: %s", err, way)
}

// acceptLoss returns the command that rebuilds a node from whatever the other replicas have.
func acceptLoss(node, address string) string {
	return coord.Command("node add -accept-data-loss", node, address)
}

// note records err, which may be nil, as the reason why a migration is stuck, and returns err.
func (r *Rebalancer) note(id string, err error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		delete(r.stuck, id)
	} else {
		r.stuck[id] = err.Error()
	}
	return err
}

func (r *Rebalancer) waiting(id string) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.stuck[id]
}

// drainAndBegin starts a pending migration for which nothing but the multi-key promises is left to wait for, or
// marks it as failed if it has become impossible.
func (r *Rebalancer) drainAndBegin(ctx context.Context, checked *cluster.View, m *coord.Migration) error {
	bounded, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	defer cancel()
	reason, err := r.impossible(bounded, &checked.Topology, m)
	if err != nil {
		return fmt.Errorf("begin migration %s: %w", m.ID, err)
	}
	if reason != "" {
		return r.fail(ctx, checked, m.ID, reason)
	}

	drained, err := r.drainer.run(ctx, checked, m)
	if errors.Is(err, errSuperseded) {
		return nil // The next step repeats the checks.
	}
	if err != nil {
		return fmt.Errorf("begin migration %s: %w", m.ID, err)
	}
	err = r.begin(ctx, drained, m)
	if errors.Is(err, errUndrained) {
		return errors.Join(err, r.drainer.recordStall(ctx, drained.view, m.ID))
	}
	return err
}

// fail marks a pending migration as failed, for a reason that was found in a view.
func (r *Rebalancer) fail(ctx context.Context, checked *cluster.View, id, reason string) error {
	return r.changeAt(ctx, checked, func(t *coord.Topology) (coord.Topology, error) {
		if m := t.Migration(id); m == nil || m.Status != coord.MigrationPending {
			return *t, cluster.ErrUnchanged
		}
		return topology.Withdraw(t, id, coord.MigrationFailed, reason, r.now())
	})
}

// begin starts a pending migration, unless something has changed since it was checked and drained.
func (r *Rebalancer) begin(ctx context.Context, drained *drain, checked *coord.Migration) error {
	id := checked.ID
	bounded, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	defer cancel()
	err := r.cluster.ChangeTopology(bounded, func(t *coord.Topology) (step coord.TopologyStep, err error) {
		next := t.Migration(id)
		if next == nil || next.Status != coord.MigrationPending || t.Current() != nil {
			return coord.TopologyStep{}, cluster.ErrUnchanged
		}
		// The checks were made for other disks, so the next step repeats them.
		if !sameRing(&drained.view.Topology, t) || !sameJoining(checked, next) {
			return coord.TopologyStep{}, cluster.ErrUnchanged
		}
		if len(topology.NodesToClean(t, next)) > 0 {
			// A node must first drop keys that it does not own (see Rebalancer.step).
			return coord.TopologyStep{}, cluster.ErrUnchanged
		}

		// A tenant may have been created or deleted during the drain. The next step then marks the migration as failed.
		if reason, err := r.impossible(bounded, t, next); err != nil || reason != "" {
			return coord.TopologyStep{}, cmp.Or(err, cluster.ErrUnchanged)
		}
		if err := r.drainer.check(bounded, drained); err != nil {
			return coord.TopologyStep{}, err
		}

		step.Next, err = topology.Begin(t, id, r.now())
		if next.Kind == coord.MigrationRemove && !next.Force {
			// The metadata store checks that no tenant, even a new one, needs more nodes.
			step.MostReplicas = t.Members() - 1
		}
		if err == nil {
			err = r.ready.confirm(bounded, next, &step.Next)
		}
		return step, err
	})
	if err != nil {
		return fmt.Errorf("begin migration %s: %w", id, err)
	}
	return nil
}

// impossible returns why a waiting migration can never begin, or "" if it can.
func (r *Rebalancer) impossible(ctx context.Context, t *coord.Topology, m *coord.Migration) (string, error) {
	if (m.Kind == coord.MigrationRemove || m.Kind == coord.MigrationReplace) && t.Node(m.Node) == nil {
		return fmt.Sprintf("node %q is gone", m.Node), nil
	}
	members := t.Members()
	switch m.Kind {
	case coord.MigrationResize:
		if m.To > members {
			return fmt.Sprintf("replication factor %d, but there are only %d active nodes", m.To, members), nil
		}
		tenant, err := r.metadata.Tenant(ctx, m.Tenant)
		if errors.Is(err, coord.ErrTenantNotFound) || (err == nil && m.Keyspace != tenant.Keyspace) {
			return fmt.Sprintf("tenant %q was deleted", m.Tenant), nil
		}
		if err != nil {
			return "", err
		}
	case coord.MigrationRemove:
		factors, err := r.metadata.ReplicationFactors(ctx)
		if err != nil {
			return "", err
		}
		if len(factors) > 0 && members-1 < slices.Max(factors) && !m.Force {
			return fmt.Sprintf("%d nodes would be left, but a tenant has replication factor %d",
				members-1, slices.Max(factors)), nil
		}
	}
	return "", nil
}

// execute copies the data of the migration in progress, and then begins the next epoch.
func (r *Rebalancer) execute(ctx context.Context, v *cluster.View) error {
	if v.Migration.Discarding {
		return r.discard(ctx, v)
	}
	cp := &streaming{r: r, v: v, m: v.Migration, window: 4, guard: newRoomGuard(v)}
	if err := cp.run(ctx); errors.Is(err, errSuperseded) {
		return nil
	} else if err != nil {
		return fmt.Errorf("copy for migration %s: %w", v.Migration.ID, errors.Join(err, r.includeDamage(ctx, v, err)))
	}
	bounded, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	defer cancel()
	err := r.cluster.ChangeTopology(bounded, func(t *coord.Topology) (step coord.TopologyStep, err error) {
		now := t.Current()
		if now == nil || now.ID != v.Migration.ID || now.Attempt != v.Migration.Attempt || t.Epoch != v.Topology.Epoch {
			return coord.TopologyStep{}, cluster.ErrUnchanged // The migration has ended or restarted meanwhile.
		}
		if !now.Copied && t.ClusterVersion() >= coord.ClusterVersion9 {
			return coord.TopologyStep{Next: topology.WithCopied(t)}, nil
		}
		step.Next, step.Resize, err = topology.Finish(t, r.now())
		return step, err
	})
	if err != nil {
		return fmt.Errorf("finish migration %s: %w", v.Migration.ID, err)
	}
	return nil
}
