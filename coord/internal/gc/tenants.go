package gc

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/ring"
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
	for after := ""; ; {
		bounded, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
		keyspaces, err := k.metadata.DeletedKeyspaces(bounded, after, 100)
		cancel()
		if err != nil || len(keyspaces) == 0 {
			return err
		}
		for _, keyspace := range keyspaces {
			if err := k.purge(ctx, keyspace); err != nil {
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
// Options.PurgeDelay, when no request can write to the keyspace any more.
func (k *Collector) purge(ctx context.Context, keyspace string) error {
	name := "purge/" + strings.ToValidUTF8(keyspace, "")
	bounded, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	defer cancel()
	saved, err := k.metadata.Checkpoint(bounded, name)
	if err != nil {
		return err
	}
	var state purged
	if saved != nil {
		if err := json.Unmarshal(saved, &state); err != nil {
			return fmt.Errorf("read checkpoint %q: %w: %w", name, coord.ErrCorrupt, err)
		}
	}
	now := k.cluster.Clock.Wall().UTC()
	if state.Since.IsZero() {
		state.Since = now
	}
	final := now.Sub(state.Since) > k.options.PurgeDelay
	if !state.Empty.IsZero() && !final {
		return nil // The nodes had none of the tenant's keys, and are checked once more after PurgeDelay.
	}
	// A deletion that only the metadata store has is invisible to a coordinator that reads the tenant from the nodes.
	if err := k.cluster.Catalog().Replicate(bounded, coord.TenantOfKeyspace(keyspace)); err != nil {
		return err
	}
	v := k.cluster.View()
	whole := true
	holders := v.Members // A node that waits to join has no keys, or drops them before it joins.
	if len(v.NextMembers) > len(holders) {
		holders = v.NextMembers
	}
	for _, peer := range holders {
		if peer.Unavailable() != nil {
			whole = false
			continue
		}
		if err := k.purgeNode(ctx, v, peer, keyspace); err != nil {
			return err
		}
	}
	bounded, cancel2 := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	defer cancel2()
	if whole && final {
		// A disk snapshot would still have the purged keys. Raising the disks' counters exposes a node started on one.
		if err := k.cluster.RaiseGenerations(ctx, holders); err != nil {
			return err
		}
		if err := k.metadata.ForgetKeyspace(bounded, keyspace); err != nil {
			return err
		}
		return k.metadata.SaveCheckpoint(bounded, name, nil)
	}
	if whole {
		state.Empty = now
	}
	if saved, err = json.Marshal(&state); err != nil {
		return err
	}
	return k.metadata.SaveCheckpoint(bounded, name, saved)
}

func (k *Collector) purgeNode(ctx context.Context, v *cluster.View, peer *cluster.Peer, keyspace string) error {
	req := coord.ScanRequest{
		Epoch: v.Topology.Epoch, Span: ring.Everything(), Keyspace: keyspace, Limit: cluster.DropPage,
	}
	for {
		bounded, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
		page, err := peer.Scan(bounded, req)
		cancel()
		if err != nil {
			return fmt.Errorf("scan storage node %s: %w", peer.Node.ID, err)
		}
		if err := v.DropAll(ctx, peer, page.Items); err != nil {
			return err
		}
		req.After = page.Next
		if req.After == nil {
			return nil
		}
	}
}
