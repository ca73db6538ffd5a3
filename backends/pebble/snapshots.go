package pebble

import (
	"cmp"
	"context"
	"fmt"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/backends/pebble/internal/scanslots"
	"github.com/pairdb/coordinator/backends/pebble/internal/snapshot"
	"github.com/pairdb/coordinator/coord"
)

// HoldCommits implements coord.Replica. The hold is a task of the committer, so all queued writes wait.
func (n *Node) HoldCommits(ctx context.Context, req coord.HoldRequest) (coord.Moment, error) {
	taken := make(chan coord.Moment, 1)
	ended := n.calls.start(ctx, req.Epoch, func() error {
		if err := cmp.Or(ctx.Err(), n.Unavailable(), n.epoch.check(req.Epoch),
			n.disk.Check(req.Generation)); err != nil {
			return err
		}
		n.committer.tick() // The snapshot's moment lies between those of the previous commit and the next commit.
		mark := coord.NodeMark{Snapshot: req.Snapshot, At: n.committer.now}
		held := &snapshot.Snapshot{
			Snapshot: n.db.NewSnapshot(), Mark: mark, Indexed: !n.records.unindexed.Load(),
			MinFree: n.space.SnapshotFloor(),
		}
		return n.snapshots.Hold(held, min(req.Limit, coord.MaxHoldTime),
			n.background.Done(), func() { taken <- mark.At })
	})
	select {
	case at := <-taken:
		return at, nil
	case err := <-ended:
		if err != nil {
			return coord.Moment{}, fmt.Errorf("hold commits: %w", err)
		}
		return <-taken, nil
	case <-ctx.Done():
		return coord.Moment{}, fmt.Errorf("%w: hold commits: %w", coord.ErrReplicaUnavailable, ctx.Err())
	}
}

// ReleaseCommits implements coord.Replica.
func (n *Node) ReleaseCommits(
	ctx context.Context, id coord.SnapshotID, base coord.NodeMark,
) (lineage coord.Lineage, err error) {
	if err := n.snapshots.Release(id); err != nil || base.Snapshot == 0 {
		return coord.LineageUnknown, err
	}
	end, err := n.beginScan(ctx, scanslots.Background, 0, 0)
	if err != nil {
		return coord.LineageUnknown, fmt.Errorf("look up the mark of the previous backup: %w", err)
	}
	defer end()
	err = n.snapshots.Read(id, func(held *snapshot.Snapshot) (err error) {
		lineage, err = snapshot.Lineage(held, base)
		return err
	})
	return lineage, err
}

// CloseSnapshot implements coord.Replica.
func (n *Node) CloseSnapshot(ctx context.Context, mark coord.NodeMark, remember bool) error {
	defer n.snapshots.End(mark.Snapshot)
	if !remember {
		return nil
	}
	return n.calls.run(ctx, 0, func() error {
		// An earlier call whose response was lost may have stored the mark.
		if lineage, err := snapshot.Lineage(n.db, mark); err != nil || lineage != coord.LineageUnknown {
			return err
		}
		return n.snapshots.Read(mark.Snapshot, func(held *snapshot.Snapshot) error {
			b := n.db.newBatch()
			defer b.Close()
			if err := cmp.Or(n.space.CheckSmall(), snapshot.Remember(n.db, b, held.Mark)); err != nil {
				return err
			}
			return n.db.commit(b)
		})
	})
}

// loadHeld is like load, but reads from a snapshot, and neither reads nor fills the cache.
func (s *records) loadHeld(snapshots *snapshot.Table, id coord.SnapshotID, e *entry, wanted int) error {
	return snapshots.Read(id, func(held *snapshot.Snapshot) error {
		key := layout.AppendKey(nil, layout.Record, &e.key)
		rec, err := s.get(held, key)
		if err != nil {
			return err
		}
		e.head, e.size, e.known = rec.head, rec.size, rec.size <= wanted
		if e.known && rec.size > inlineBytes {
			e.value, err = longValue(held, key, rec.size)
		} else if e.known {
			e.value = rec.value
		}
		return err
	})
}

// forgetPast ends all snapshots and adds the removal of all marks to a batch, before the node deletes whole ranges.
// Pebble removes an excised range from open snapshots too. The caller runs on the committer and has locked Node.content.
func (n *Node) forgetPast(b *layout.Batch) {
	n.snapshots.EndAll()
	n.history.Clear(b)
}

// noteDrop records in a batch that the batch drops a key's tombstone or expired version, so that no incremental backup
// builds on a mark from before that version. Backups contain neither internal keys nor the keys of deleted tenants.
// c.key must be the Pebble key of the record.
func (c *committer) noteDrop(b *layout.Batch, ch *change) {
	n, key := c.node, &ch.before.key
	if coord.IsInternalKey(key.Key) || n.catalog.deleted(key.Keyspace) {
		return
	}
	stored := c.now // The present moment is an upper bound if this batch has written the version, or the read fails.
	if rec, err := n.records.get(n.db, c.key); err == nil && !ch.applied {
		stored = rec.stored
	}
	n.history.Drop(b, stored)
}
