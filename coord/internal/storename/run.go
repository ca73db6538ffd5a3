package storename

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/topology"
)

const (
	checkInterval = 5 * time.Second
	// callTimeout limits the identification of one store outside a request.
	callTimeout = 2 * time.Second
	// overlapSteps is how often the remaining overlap is stored, so that a restart of all coordinators
	// prolongs it little.
	overlapSteps = 24
)

// Run checks the stores' names periodically and after each change of the topology, names the cluster's first store,
// and ends the overlap after a change, until ctx ends. Once the nodes decide, it only ends the last overlap.
func (s *Selector) Run(ctx context.Context) {
	var seen coord.IdempotencyStores
	var seenAt time.Time
	retries := backoff.Backoff{First: 10 * time.Millisecond, Limit: checkInterval}
	for {
		v := s.cluster.View()
		if v.Topology.Idempotency != seen {
			seen = v.Topology.Idempotency
			seenAt = time.Now()
		}
		err := s.check(ctx, &v.Topology)
		if nodesDecide(s.cluster) {
			err = nil // The check may have met a store that was closed meanwhile.
		}
		if fmt.Sprint(err) != fmt.Sprint(s.Rejection()) {
			s.cluster.Report(ctx, "check the idempotency store; requests with an idempotency key are rejected", err)
		}
		s.rejection.Store(&err)
		if v.Topology.NodesDecide() {
			s.Retire()
		}
		if v.Topology.NodesDecide() && seen.Previous.ID == "" {
			return
		}

		// Only this process's monotonic clock measures the overlap, so no wall clock can shorten the overlap.
		waited := time.Since(seenAt)
		if unnamed(&v.Topology) ||
			(seen.Previous.ID != "" && waited >= min(seen.Remaining, s.options.Overlap/overlapSteps)) {
			if err := s.advance(ctx, seen, waited); !errors.Is(err, coord.ErrMetadataUnavailable) &&
				!errors.Is(err, coord.ErrNoQuorum) {
				s.cluster.Report(ctx, "record the idempotency store", err)
			}
		}

		pause := checkInterval
		if unnamed(&v.Topology) {
			// A new cluster may still be connecting to its nodes. Until the store is named, nothing stops a coordinator
			// that has another one, so the first retries come quickly.
			pause = retries.Next()
		}
		if !backoff.Wait(ctx, pause, v.Superseded()) {
			return
		}
		if s.cluster.View().Topology.Version != v.Topology.Version {
			retries.Reset()
		}
	}
}

// Rejection returns why the last check expects requests with an idempotency key to fail, or nil. An outage of
// Options.Store is left to the health check of that store.
func (s *Selector) Rejection() error {
	if err := s.rejection.Load(); err != nil {
		return *err
	}
	return nil
}

// check identifies the configured stores, and returns the next result of Rejection.
func (s *Selector) check(ctx context.Context, t *coord.Topology) error {
	if t.Idempotency.Current.ID == "" || t.NodesDecide() {
		return nil
	}
	identify := func(store *Store) error {
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		return store.identify(ctx, t)
	}
	storeErr := identify(s.options.Store)
	previousErr := identify(s.options.Previous)
	current, previous, ok := s.known(&t.Idempotency)
	switch {
	case previousErr != nil && (!ok || previous != nil || current == s.options.Previous):
		return previousErr
	case !ok && storeErr == nil:
		return s.mismatch(&t.Idempotency)
	}
	return nil
}

// advance names the first store, or deducts the time for which seen has been in force from the remaining overlap.
// advance does nothing if another coordinator was faster.
func (s *Selector) advance(ctx context.Context, seen coord.IdempotencyStores, waited time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	defer cancel()
	return s.cluster.ChangeTopology(ctx, func(t *coord.Topology) (coord.TopologyStep, error) {
		next := topology.NextVersion(t)
		switch names := &next.Idempotency; {
		case unnamed(t):
			next.Epoch++
			s.nameFirst(ctx, &next)
		case *names != seen:
		case names.Remaining > waited:
			names.Remaining -= waited
		default:
			if err := s.endOverlap(ctx, names); err != nil {
				return coord.TopologyStep{}, err
			}
		}
		if next.Idempotency == t.Idempotency {
			return coord.TopologyStep{}, cluster.ErrUnchanged
		}
		return coord.TopologyStep{Next: next}, nil
	})
}

// endOverlap removes the previous store from the names of the next topology.
func (s *Selector) endOverlap(ctx context.Context, names *coord.IdempotencyStores) error {
	// The table goes first, because afterwards nothing would remember it, or erase its records.
	if s.former.is(names.Previous) {
		if err := s.options.Former.Drop(ctx); err != nil {
			return err
		}
	}
	*names = coord.IdempotencyStores{Current: names.Current, Since: names.Since}
	return nil
}
