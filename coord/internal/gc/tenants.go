package gc

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
)

const purgeInterval = time.Second

// purgeAll periodically removes the keys of deleted tenants from all nodes, until ctx ends. No request reaches
// such keys, because a new tenant with the same id has another keyspace.
func (k *Collector) purgeAll(ctx context.Context) {
	k.cluster.Repeat(ctx, purgeInterval, "remove the keys of deleted tenants", k.purgeOnce)
}

func (k *Collector) purgeOnce(ctx context.Context) error {
	if k.cluster.StoreDown() {
		return nil
	}
	return k.eachDeleted(ctx, k.purge)
}

// Purge removes the keys of all deleted tenants from all nodes now. Any coordinator may call it.
// The error names a tenant, and the nodes that may still have its keys.
func (k *Collector) Purge(ctx context.Context) error {
	if k.cluster.StoreDown() {
		return fmt.Errorf("list the deleted tenants: %w", coord.ErrMetadataUnavailable)
	}
	return k.eachDeleted(ctx, k.purgeNow)
}

// purgeNow removes the keys of a keyspace from all nodes, and follows the ring if that changes meanwhile.
func (k *Collector) purgeNow(ctx context.Context, keyspace string) error {
	for {
		v := k.cluster.View()
		err := k.purgeNodes(ctx, v, holdersOf(v), keyspace)
		if !errors.As(err, new(*coord.StaleRingError)) {
			return err
		}

		bounded, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
		err = errors.Join(err, k.cluster.Refresh(bounded))
		cancel()
		if k.cluster.View().Topology.Epoch == v.Topology.Epoch {
			return err
		}
	}
}

// eachDeleted calls visit with each deleted tenant's keyspace whose purge is not complete, until visit fails.
func (k *Collector) eachDeleted(ctx context.Context, visit func(context.Context, string) error) error {
	for after := ""; ; {
		bounded, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
		keyspaces, err := k.metadata.DeletedKeyspaces(bounded, after, 100)
		cancel()
		if err != nil || len(keyspaces) == 0 {
			return err
		}
		for _, keyspace := range keyspaces {
			if err := visit(ctx, keyspace); err != nil {
				return fmt.Errorf("tenant %q: %w", coord.TenantOfKeyspace(keyspace), err)
			}
		}
		after = keyspaces[len(keyspaces)-1]
	}
}

// purged is the stored progress of the removal of one deleted tenant's keys.
type purged struct {
	Since time.Time `json:"since"`          // The removal of the deleted tenant's keys began at this time.
	Empty time.Time `json:"empty,omitzero"` // Empty is when all nodes were last found without the tenant's keys.
}

// purge removes the keys of a keyspace from all nodes. The purge is complete once every node was found empty after
// Options.PurgeDelay, when no request can write to the keyspace any more. Nodes that know the deletion may refuse
// such writes, but a new disk may not know it yet.
func (k *Collector) purge(ctx context.Context, keyspace string) error {
	name := "purge/" + strings.ToValidUTF8(keyspace, "")
	state, err := k.loadPurged(ctx, name)
	if err != nil {
		return err
	}

	// The clock is read before the nodes are asked. A pass that only ends after the delay could have missed a late
	// write to a node that it visited first.
	now := k.cluster.Clock.Wall().UTC()
	if state.Since.IsZero() {
		state.Since = now
	}
	final := now.Sub(state.Since) > k.options.PurgeDelay
	if !state.Empty.IsZero() && !final {
		return nil // The nodes had none of the tenant's keys, and are checked once more after PurgeDelay.
	}

	// A node that is down does not delay the removal on the others. But the purge stays incomplete, or that node would
	// keep the keys for ever.
	v := k.cluster.View()
	holders := holdersOf(v)
	available := slices.DeleteFunc(slices.Clone(holders), func(p *cluster.Peer) bool { return p.Unavailable() != nil })
	if err := k.purgeNodes(ctx, v, available, keyspace); err != nil {
		return err
	}
	whole := len(available) == len(holders)

	bounded, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	defer cancel()
	if whole && final {
		// A disk snapshot would still have the purged keys. Raising the disks' counters exposes a node started on one.
		if err := k.cluster.RaiseGenerations(ctx, holders); err != nil {
			return err
		}

		// The checkpoint goes last. Without it, a keyspace that is still listed would wait for the whole delay again.
		if err := k.metadata.ForgetKeyspace(bounded, keyspace); err != nil {
			return err
		}
		return k.metadata.SaveCheckpoint(bounded, name, nil)
	}

	// Only a pass over all nodes lets the purge rest. Otherwise the next pass looks for the missing ones.
	if whole {
		state.Empty = now
	}
	saved, err := json.Marshal(&state)
	if err != nil {
		return err
	}
	return k.metadata.SaveCheckpoint(bounded, name, saved)
}

// loadPurged reads the checkpoint of a purge, which is zero before the first pass.
func (k *Collector) loadPurged(ctx context.Context, name string) (state purged, err error) {
	ctx, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	defer cancel()
	saved, err := k.metadata.Checkpoint(ctx, name)
	if err != nil || saved == nil {
		return purged{}, err
	}
	if err := json.Unmarshal(saved, &state); err != nil {
		return purged{}, fmt.Errorf("read checkpoint %q: %w: %w", name, coord.ErrCorrupt, err)
	}
	return state, nil
}

// holdersOf returns the nodes that may have keys. A node that waits to join has none, or drops them before it joins.
func holdersOf(v *cluster.View) []*cluster.Peer {
	return cluster.Union(slices.Clone(v.Members), v.NextMembers)
}

func (k *Collector) purgeNodes(ctx context.Context, v *cluster.View, peers []*cluster.Peer, keyspace string) error {
	// A deletion that only the metadata store has is invisible to a coordinator that reads the tenant from the nodes.
	bounded, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	defer cancel()
	if err := k.cluster.Catalog().Replicate(bounded, coord.TenantOfKeyspace(keyspace)); err != nil {
		return err
	}
	return k.purges.Purge(ctx, v, peers, keyspace)
}
