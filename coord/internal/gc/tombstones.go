package gc

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/mutant"
	"github.com/pairdb/coordinator/ring"
)

// collectAll collects periodically until ctx ends.
func (k *Collector) collectAll(ctx context.Context) {
	k.cluster.Repeat(ctx, min(max(k.options.TombstoneGrace/24, 5*time.Second), time.Hour), "collect tombstones", k.pass)
}

func (k *Collector) pass(ctx context.Context) error {
	v := k.cluster.View()
	if v.Migration != nil {
		return nil // the replicas are changing
	}
	bounded, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	factors, err := k.metadata.ReplicationFactors(bounded)
	cancel()
	if err != nil || len(factors) == 0 {
		return err
	}
	for _, s := range v.ReplicaRanges(ring.Everything(), factors[len(factors)-1]) {
		if err := k.collectRange(ctx, v, &s); err != nil {
			return err
		}
		if k.cluster.View().Topology.Epoch != v.Topology.Epoch {
			return nil
		}
	}
	return nil
}

func (k *Collector) collectRange(ctx context.Context, v *cluster.View, s *cluster.ReplicaRange) error {
	for after := (*coord.Position)(nil); ; {
		responses, _ := cluster.ScanAll(ctx, s.Replicas, cluster.AtLeast(1), coord.ScanRequest{
			Epoch: v.Topology.Epoch, Span: s.Span, After: after, DeadFor: k.options.TombstoneGrace, Limit: cluster.ScanPage,
		})
		if len(responses) == 0 {
			return ctx.Err()
		}
		found, next := cluster.MergeScans(responses)
		drops := map[*cluster.Peer][]coord.ScanItem{}
		for i := range found {
			key := &found[i]
			tenant, err := k.cluster.TenantOf(ctx, v, key.Keyspace)
			if err != nil {
				return err
			}
			if tenant == nil || tenant.Unrecorded {
				continue
			}
			natural := cluster.First(s.Replicas, tenant.ReplicationFactor)
			if len(natural) < tenant.ReplicationFactor || !collectable(key, natural) {
				continue
			}
			for _, p := range natural {
				drops[p] = append(drops[p], coord.ScanItem{Position: key.Position, Head: key.Newest})
			}
			k.collected.Add(1)
		}
		// A copy of a disk from before the tombstones must be recognised once
		// they are gone.
		if err := k.cluster.RaiseGenerations(ctx, slices.Collect(maps.Keys(drops))); err != nil {
			return err
		}
		for p, items := range drops {
			if err := k.cluster.DropAll(ctx, v, p, items); err != nil {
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
func collectable(k *cluster.FoundKey, natural []*cluster.Peer) bool {
	holders := 0
	for _, p := range natural {
		if cluster.Contains(k.Holders, p) {
			holders++
		}
	}
	if mutant.Planted == mutant.CollectAtMajority {
		return holders >= coord.Majority(len(natural))
	}
	return holders == len(natural)
}
