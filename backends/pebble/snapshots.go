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

// Hold implements coord.Replica. It takes a snapshot, and returns while commits are still held back.
func (n *Node) Hold(ctx context.Context, req coord.HoldRequest) (coord.Moment, error) {
	// The hold is a task of the committer, so all queued writes wait.
	taken := make(chan coord.Moment, 1)
	ended := n.calls.start(ctx, req.Epoch, func() error { return n.hold(ctx, req, taken) })

	select {
	case at := <-taken:
		return at, nil
	case err := <-ended:
		if err != nil {
			return coord.Moment{}, fmt.Errorf("hold commits: %w", err)
		}
		return <-taken, nil // The hold has ended so soon that both channels were ready.
	case <-ctx.Done():
		return coord.Moment{}, fmt.Errorf("%w: hold commits: %w", coord.ErrReplicaUnavailable, ctx.Err())
	}
}

// hold takes a snapshot, sends its moment on taken, and blocks the committer until the release or the time limit.
func (n *Node) hold(ctx context.Context, req coord.HoldRequest, taken chan<- coord.Moment) error {
	// The task may have waited in the queue. Writes must not stop for a snapshot that nobody can use any more.
	if err := cmp.Or(ctx.Err(), n.Unavailable(), n.epoch.check(req.Epoch), n.disk.Check(req.Generation)); err != nil {
		return err
	}

	n.committer.tick() // The snapshot's moment lies between those of the previous commit and the next commit.
	mark := coord.NodeMark{Snapshot: req.Snapshot, At: n.committer.now}
	n.pins.NoteSnapshot(mark.At.Clock)
	snap := &snapshot.Snapshot{
		Snapshot: n.db.NewSnapshot(), Mark: mark, Indexed: !n.records.unindexed.Load(),
		MinFree: n.space.SnapshotFloor(),
	}
	return n.snapshots.Hold(snap, min(req.Limit, coord.MaxHoldTime), n.background.Done(), func() { taken <- mark.At })
}

// Release implements coord.Replica.
func (n *Node) Release(
	ctx context.Context, id coord.SnapshotID, base coord.NodeMark,
) (delta coord.Delta, err error) {
	if err := n.snapshots.Release(id); err != nil {
		return coord.Delta{}, err
	}
	if base.Snapshot == 0 {
		return coord.Delta{}, nil // The backup builds on no earlier one.
	}

	end, err := n.beginScan(ctx, scanslots.Background, 0, 0)
	if err != nil {
		return coord.Delta{}, fmt.Errorf("look up the mark of the previous backup: %w", err)
	}
	defer end()
	err = n.snapshots.Read(id, func(snap *snapshot.Snapshot) (err error) {
		delta.Lineage, err = snapshot.Lineage(snap, base)
		return err
	})
	if delta.Lineage == coord.LineageIntact {
		n.journal.NoteBase(base.At)
		delta.Keyspaces, delta.Known = n.journal.ChangedKeyspaces(base.At)
	}
	return delta, err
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
		return n.snapshots.Read(mark.Snapshot, func(snap *snapshot.Snapshot) error {
			b := n.db.newBatch()
			defer b.Close()
			if err := cmp.Or(n.space.CheckSmall(), snapshot.Remember(n.db, b, snap.Mark)); err != nil {
				return err
			}
			return n.db.commit(b)
		})
	})
}

// loadFromSnapshot is like load, but reads from a snapshot, and neither reads nor fills the cache.
func (s *records) loadFromSnapshot(snapshots *snapshot.Table, id coord.SnapshotID, e *entry, valueLimit int) error {
	return snapshots.Read(id, func(snap *snapshot.Snapshot) error {
		key := layout.AppendKey(nil, layout.Record, &e.key)
		rec, err := s.get(snap, key)
		if err != nil {
			return err
		}

		e.head = rec.head
		e.size = rec.size
		e.loaded = rec.size <= valueLimit
		if e.loaded && rec.size > inlineBytes {
			e.value, err = s.longValue(snap, key, rec.size)
		} else if e.loaded {
			e.value = rec.value
		}
		return err
	})
}

// invalidateBackups ends all snapshots and makes a batch remove all marks, before the node deletes whole ranges.
// Pebble removes an excised range from open snapshots too.
// The caller runs on the committer and has locked Node.content.
func (n *Node) invalidateBackups(b *layout.Batch) {
	n.snapshots.EndAll()
	n.history.Clear(b)
}

// noteDrop records in a batch that the batch drops a key's tombstone or expired version, so that no incremental backup
// builds on a mark from before that version. Backups contain neither internal keys nor the keys of deleted tenants.
func (c *committer) noteDrop(b *layout.Batch, ch *change) {
	n := c.node
	key := &ch.before.key
	if coord.IsInternalKey(key.Key) || n.catalog.deleted(key.Keyspace) {
		return
	}
	if ch.beforeStored != (coord.Moment{}) {
		n.history.Drop(b, ch.beforeStored)
		return
	}

	c.key = layout.AppendKey(c.key[:0], layout.Record, key)
	stored := c.now // The present moment is an upper bound if this batch has written the version, or the read fails.
	if rec, err := n.records.get(n.db, c.key); err == nil && !ch.applied {
		stored = rec.stored
	}
	n.history.Drop(b, stored)
}
