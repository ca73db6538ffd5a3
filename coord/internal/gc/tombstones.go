package gc

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/ring"
)

// collectAll collects tombstones periodically until ctx ends.
func (k *Collector) collectAll(ctx context.Context) {
	k.cluster.Repeat(ctx, min(max(k.options.TombstoneGrace/24, 5*time.Second), time.Hour), "collect tombstones", k.pass)
}

func (k *Collector) pass(ctx context.Context) error {
	v := k.cluster.View()
	if v.Migration != nil && !k.cluster.StoreDown() {
		return nil // Collection waits for a migration, unless the migration itself waits for the metadata store.
	}
	bounded, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	factors, err := k.cluster.Catalog().Reader().ReplicationFactors(bounded)
	cancel()
	if err != nil || len(factors) == 0 {
		return err
	}
	var left oldest
	ranges := v.ReplicaRanges(ring.Everything(), slices.Max(factors))
	if k.cluster.StoreDown() {
		// All coordinators are collecting. In different orders, they share the deletions instead of contending.
		rand.Shuffle(len(ranges), func(i, j int) { ranges[i], ranges[j] = ranges[j], ranges[i] })
	}
	for _, s := range ranges {
		if err := k.collectRange(ctx, v, &s, &left); err != nil {
			return err
		}
		if k.cluster.View().Topology.Epoch != v.Topology.Epoch {
			return nil
		}
	}
	k.oldestDeath.Store(left.death)
	return nil
}

// oldest finds the earliest deletion or expiry among the tombstones and expired values that a collection leaves.
type oldest struct{ death *time.Time }

// note updates o.death from the scanned items of a page, up to position next and except the items in removed.
func (o *oldest) note(page *coord.ScanPage, next *coord.Position, removed map[coord.Position]bool) {
	age := page.OldestUnlisted
	for i := range page.Items {
		if item := &page.Items[i]; !removed[item.Position] && (next == nil || item.Position.Compare(*next) <= 0) {
			age = max(age, item.Dead)
		}
	}
	if death := time.Now().Add(-age); age > 0 && (o.death == nil || death.Before(*o.death)) {
		o.death = &death
	}
}

func (k *Collector) collectRange(ctx context.Context, v *cluster.View, s *cluster.ReplicaRange, left *oldest) error {
	for after := (*coord.Position)(nil); ; {
		responses, _ := cluster.ScanAll(ctx, s.Replicas, cluster.AtLeast(1), coord.ScanRequest{
			Epoch: v.Topology.Epoch, Span: s.Span, After: after, Limit: cluster.ScanPage,
			DeadFor: k.options.TombstoneGrace, ReceiptTTL: k.options.Receipts.TTL,
		})
		if len(responses) == 0 {
			return ctx.Err()
		}
		found, next := cluster.MergeScans(responses)
		drops := map[*cluster.Peer][]coord.ScanItem{}
		removed := map[coord.Position]bool{}
		mayDrop := v.Migration == nil && !k.cluster.StoreDown()
		var ended []coord.Position
		var abandoned []cluster.FoundKey
		for i := range found {
			key := &found[i]
			tenant, err := k.cluster.Tenants.OfKeyspace(ctx, v, key.Keyspace)
			if err != nil {
				return err
			}
			if tenant == nil || tenant.Unrecorded {
				continue
			}
			if key.Newest.Lock != nil || (coord.IsRecordKey(key.Key) && !key.Newest.Tombstone) {
				abandoned = append(abandoned, *key)
				continue
			}
			natural := cluster.First(s.Replicas, tenant.ReplicationFactor)
			droppable := mayDrop && len(natural) == tenant.ReplicationFactor && collectable(key, natural)
			if (coord.IsLeaseKey(key.Key) && !key.Newest.Tombstone) ||
				(!droppable && coord.EndsByAge(key.Key, &key.Newest)) {
				if cluster.Common(natural, key.Holders) >= coord.Majority(tenant.ReplicationFactor) {
					ended = append(ended, key.Position)
				}
				continue
			}
			if !droppable {
				continue
			}
			for _, p := range natural {
				drops[p] = append(drops[p], coord.ScanItem{Position: key.Position, Head: key.Newest})
			}
			removed[key.Position] = true
			k.collected.Add(1)
		}
		for i := range responses {
			left.note(&responses[i].Page, next, removed)
		}
		if err := k.exposeSnapshots(ctx, slices.Collect(maps.Keys(drops))); err != nil {
			return err
		}
		for p, items := range drops {
			if err := v.DropAll(ctx, p, items); err != nil {
				return fmt.Errorf("collect tombstones: %w", err)
			}
		}
		k.cluster.Report(ctx, "delete ended leases and receipts", k.deleteEnded(ctx, ended))
		k.cluster.Report(ctx, "end abandoned transactions", k.sweeper.Sweep(ctx, abandoned))
		after = next
		if after == nil {
			return nil
		}
	}
}

// exposeSnapshots raises the counters of the peers' disks, because a snapshot of a disk could revive keys whose
// tombstones are dropped. A majority must have the counters, or a coordinator that starts from the nodes
// could miss them.
func (k *Collector) exposeSnapshots(ctx context.Context, peers []*cluster.Peer) error {
	if err := k.cluster.RaiseDueGenerations(ctx, peers); err != nil || len(peers) == 0 {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	defer cancel()
	return k.cluster.Catalog().Replicate(ctx, "")
}

// collectable reports whether a tombstone or expired value can be dropped. Every replica of the key must have
// returned exactly this version from the scan, which lists only versions held for the grace period.
func collectable(k *cluster.FoundKey, natural []*cluster.Peer) bool {
	return !k.Lacking(natural)
}
