package engine

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// purger removes the keys of deleted tenants from all nodes. No request
// reaches these keys, because a new tenant with the same id has another
// keyspace.
type purger struct{ c *Coordinator }

const purgeLook = time.Second

// lead purges periodically until ctx ends.
func (p *purger) lead(ctx context.Context) {
	p.c.repeat(ctx, purgeLook, "remove the keys of deleted tenants", p.pass)
}

func (p *purger) pass(ctx context.Context) error {
	c := p.c
	for after := ""; ; {
		bounded, cancel := context.WithTimeout(ctx, migrationTimeout)
		keyspaces, err := c.metadata.DeletedKeyspaces(bounded, after, 100)
		cancel()
		if err != nil || len(keyspaces) == 0 {
			return err
		}
		for _, keyspace := range keyspaces {
			if err := p.purge(ctx, keyspace); err != nil {
				return fmt.Errorf("tenant %q: %w", coord.TenantOfKeyspace(keyspace), err)
			}
		}
		after = keyspaces[len(keyspaces)-1]
	}
}

// purged is the checkpoint of a purge.
type purged struct {
	Since time.Time `json:"since"`          // when the purge began
	Empty time.Time `json:"empty,omitzero"` // when all nodes were last found empty
}

// settled returns how long after a tenant's deletion requests that use a
// cached copy of the tenant may still write.
func (c *Coordinator) settled() time.Duration {
	return c.options.TenantTTL + c.options.WriteTimeout + coord.MessageLifetime
}

// purge removes the keys of a keyspace from all nodes. It is finished once
// every node was found empty at a time when nothing could be written there any
// more.
func (p *purger) purge(ctx context.Context, keyspace string) error {
	c := p.c
	name := "purge/" + strings.ToValidUTF8(keyspace, "")
	bounded, cancel := context.WithTimeout(ctx, migrationTimeout)
	defer cancel()
	saved, err := c.metadata.Checkpoint(bounded, name)
	if err != nil {
		return err
	}
	var state purged
	if saved != nil {
		if err := json.Unmarshal(saved, &state); err != nil {
			return fmt.Errorf("read checkpoint %q: %w: %w", name, coord.ErrCorrupt, err)
		}
	}
	now := c.wall().UTC()
	if state.Since.IsZero() {
		state.Since = now
	}
	final := now.Sub(state.Since) > c.settled()
	if !state.Empty.IsZero() && !final {
		return nil // it is checked once more later
	}
	v := c.view.Load()
	whole := true
	for _, id := range slices.Sorted(maps.Keys(v.peers)) {
		peer := v.peers[id]
		if peer.unavailable() != nil {
			whole = false
			continue
		}
		if err := p.purgeNode(ctx, v, peer, keyspace); err != nil {
			return err
		}
	}
	bounded, cancel2 := context.WithTimeout(ctx, migrationTimeout)
	defer cancel2()
	if whole && final {
		// An older copy of a disk still has the keys.
		if err := c.advance(ctx, slices.Collect(maps.Values(v.peers))); err != nil {
			return err
		}
		if err := c.metadata.ForgetKeyspace(bounded, keyspace); err != nil {
			return err
		}
		return c.metadata.SaveCheckpoint(bounded, name, nil)
	}
	if whole {
		state.Empty = now
	}
	if saved, err = json.Marshal(&state); err != nil {
		return err
	}
	return c.metadata.SaveCheckpoint(bounded, name, saved)
}

func (p *purger) purgeNode(ctx context.Context, v *view, peer *peer, keyspace string) error {
	for after := (*coord.Position)(nil); ; {
		bounded, cancel := context.WithTimeout(ctx, migrationTimeout)
		page, err := peer.scan(bounded, coord.ScanRequest{
			Epoch: v.topology.Epoch, Span: ring.Everything(), Keyspace: keyspace, After: after, Limit: sweepPage,
		})
		cancel()
		if err != nil {
			return fmt.Errorf("scan storage node %s: %w", peer.node.ID, err)
		}
		if err := p.c.dropAll(ctx, v, peer, page.Items); err != nil {
			return err
		}
		if after = page.Next; after == nil {
			return nil
		}
	}
}
