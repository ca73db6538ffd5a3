package engine

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/mutant"
	"github.com/pairdb/coordinator/ring"
)

// collector removes tombstones and expired values once nothing can bring back
// what they replaced. This is so when all replicas of the key have held them
// for the grace period, each by its own clock and in its current incarnation.
// By then, every hint, every repeatable request with an idempotency key, and
// every message in flight has ended or is refused.
type collector struct {
	c         *Coordinator
	collected atomic.Int64
}

// lead collects periodically until ctx ends.
func (k *collector) lead(ctx context.Context) {
	k.c.repeat(ctx, min(max(k.c.options.TombstoneGrace/24, 5*time.Second), time.Hour), "collect tombstones", k.pass)
}

func (k *collector) pass(ctx context.Context) error {
	c := k.c
	v := c.view.Load()
	if v.change != nil {
		return nil // the replicas are changing
	}
	bounded, cancel := context.WithTimeout(ctx, migrationTimeout)
	factors, err := c.metadata.ReplicationFactors(bounded)
	cancel()
	if err != nil || len(factors) == 0 {
		return err
	}
	for _, s := range v.stretches(ring.Everything(), factors[len(factors)-1]) {
		if err := k.stretch(ctx, v, &s); err != nil {
			return err
		}
		if c.view.Load().topology.Epoch != v.topology.Epoch {
			return nil
		}
	}
	return nil
}

func (k *collector) stretch(ctx context.Context, v *view, s *stretch) error {
	c := k.c
	for after := (*coord.Position)(nil); ; {
		answers, _ := scanAll(ctx, s.replicas, coord.ScanRequest{
			Epoch: v.topology.Epoch, Span: s.Span, After: after, DeadFor: c.options.TombstoneGrace, Limit: copyPage,
		})
		if len(answers) == 0 {
			return ctx.Err()
		}
		found, next := mergeScans(answers)
		drops := map[*peer][]coord.ScanItem{}
		for i := range found {
			key := &found[i]
			tenant, err := c.tenantOf(ctx, v, key.Keyspace)
			if err != nil {
				return err
			}
			if tenant == nil {
				continue
			}
			natural := first(s.replicas, tenant.ReplicationFactor)
			if len(natural) < tenant.ReplicationFactor || !key.collectable(natural) {
				continue
			}
			for _, p := range natural {
				drops[p] = append(drops[p], coord.ScanItem{Position: key.Position, Head: key.newest})
			}
			k.collected.Add(1)
		}
		// A copy of a disk from before the tombstones must be recognised once
		// they are gone.
		if err := c.raiseGenerations(ctx, slices.Collect(maps.Keys(drops))); err != nil {
			return err
		}
		for p, items := range drops {
			if err := c.dropAll(ctx, v, p, items); err != nil {
				return fmt.Errorf("collect tombstones: %w", err)
			}
		}
		if after = next; after == nil {
			return nil
		}
	}
}

// collectable reports whether a tombstone or expired value can be dropped.
// Every replica of the key must have returned exactly this version, as one
// that it has held long enough.
func (k *foundKey) collectable(natural []*peer) bool {
	holders := 0
	for _, p := range natural {
		if contains(k.holders, p) {
			holders++
		}
	}
	if mutant.Planted == mutant.CollectAtMajority {
		return holders >= coord.Majority(len(natural))
	}
	return holders == len(natural)
}
