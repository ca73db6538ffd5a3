package storename

import (
	"context"
	"fmt"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/topology"
)

// nameFirst enters this coordinator's store into a topology that names none. The topology must be about to be stored
// with a new epoch, which fences the coordinators that have other stores. nameFirst does nothing if the store
// does not respond. Run then tries again.
func (s *Selector) nameFirst(ctx context.Context, next *coord.Topology) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if name, err := s.first().name(ctx, next); err == nil {
		next.Idempotency = coord.IdempotencyStores{Current: name, Since: next.Epoch}
	}
}

func unnamed(t *coord.Topology) bool {
	return t.Version > 0 && t.Idempotency.Current.ID == "" && !t.NodesDecide()
}

// Switch makes Options.Store the cluster's store, and returns what the topology names afterwards. The store that the
// cluster has used must be Options.Previous, and is consulted for Options.Overlap. With discard, the records of all
// other stores are given up at once instead. Switch can be repeated after any error.
//
// Once the nodes decide, Switch can only discard the records from before the upgrade. Otherwise it names no store.
func (s *Selector) Switch(ctx context.Context, discard bool) (names coord.IdempotencyStores, changed bool, err error) {
	err = s.cluster.ChangeTopology(ctx, func(t *coord.Topology) (step coord.TopologyStep, err error) {
		if t.Version == 0 {
			return step, fmt.Errorf("%w: start all storage nodes first", coord.ErrNotFounded)
		}
		if t.NodesDecide() {
			names = coord.IdempotencyStores{}
			changed = discard && t.Idempotency.Previous.ID != ""
			if !changed {
				return step, cluster.ErrRepeated
			}
			step.Next = topology.NextVersion(t)
			err = s.endOverlap(ctx, &step.Next.Idempotency)
			names = step.Next.Idempotency
			return step, err
		}
		name, err := s.options.Store.name(ctx, t)
		if err != nil {
			return step, err
		}

		old := t.Idempotency
		names = old
		changed = name.ID != old.Current.ID || (discard && old.Previous.ID != "")
		if !changed {
			return step, cluster.ErrRepeated
		}

		// A coordinator that still uses the former store has an older epoch. The nodes then reject its writes, so it
		// learns of the switch.
		step.Next = topology.NextVersion(t)
		step.Next.Epoch++
		names = coord.IdempotencyStores{Current: name, Since: step.Next.Epoch}
		if !discard {
			names.Previous = old.Current
			names.Remaining = s.options.Overlap
			err = s.checkOverlap(ctx, t, name)
		} else if s.former.is(old.Previous) {
			err = s.options.Former.Drop(ctx) // Afterwards nothing would remember the table, or erase its records.
		}
		step.Next.Idempotency = names
		return step, err
	})
	return names, changed, err
}

// checkOverlap fails unless all records that are in force would still be consulted after a change to the store next.
func (s *Selector) checkOverlap(ctx context.Context, t *coord.Topology, next coord.StoreName) error {
	const orDiscard = "or give up that store's records with -discard-records"
	old := &t.Idempotency
	if old.Previous.ID != "" && old.Previous.ID != next.ID {
		return fmt.Errorf("%w: %s is still consulted for %v; wait, %s",
			coord.ErrMigrationConflict, old.Previous.Place, old.Remaining, orDiscard)
	}
	if InPostgres(old.Current) {
		return fmt.Errorf("%w: %s", coord.ErrMigrationConflict, removedAdvice(old.Current))
	}
	if err := s.options.Previous.identify(ctx, t); err != nil || s.options.Previous.is(old.Current) {
		return err
	}
	return fmt.Errorf(
		"%w: the cluster uses the idempotency store %q; configure it as previous_idempotency on all coordinators, %s",
		coord.ErrMigrationConflict, old.Current.Place, orDiscard)
}
