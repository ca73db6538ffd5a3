package pebble

import (
	"cmp"
	"context"
	"fmt"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/backends/pebble/internal/snapshot"
	"github.com/pairdb/coordinator/coord"
)

// snapshotter implements coord.Snapshotter for a Node.
type snapshotter struct {
	node      *Node
	snapshots snapshot.Table
	history   snapshot.History
}

// HoldCommits implements coord.Replica. The hold is a task of the committer, so all queued writes wait.
func (s *snapshotter) HoldCommits(ctx context.Context, req coord.HoldRequest) (coord.Moment, error) {
	n, taken := s.node, make(chan coord.Moment, 1)
	ended := n.calls.start(ctx, req.Epoch, func() error {
		if err := cmp.Or(ctx.Err(), n.Unavailable(), n.epoch.check(req.Epoch), n.disk.Check(req.Generation)); err != nil {
			return err
		}
		n.committer.tick() // The snapshot's moment lies between those of the previous commit and the next commit.
		mark := coord.NodeMark{Snapshot: req.Snapshot, At: n.committer.now.exported()}
		held := &snapshot.Snapshot{Snapshot: n.db.NewSnapshot(), Mark: mark, Indexed: !n.records.unindexed.Load(), MinFree: n.space.SnapshotFloor()}
		return s.snapshots.Hold(held, min(req.Limit, coord.MaxHoldTime), n.background.Done(), func() { taken <- mark.At })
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
func (s *snapshotter) ReleaseCommits(ctx context.Context, id coord.SnapshotID, base coord.NodeMark) (lineage coord.Lineage, err error) {
	if err := s.snapshots.Release(id); err != nil || base.Snapshot == 0 {
		return coord.LineageUnknown, err
	}
	end, err := s.node.beginScan(ctx, 0, 0)
	if err != nil {
		return coord.LineageUnknown, fmt.Errorf("look up the mark of the previous backup: %w", err)
	}
	defer end()
	err = s.snapshots.Read(id, func(held *snapshot.Snapshot) (err error) {
		lineage, err = snapshot.Lineage(held, base)
		return err
	})
	return lineage, err
}

// CloseSnapshot implements coord.Replica.
func (s *snapshotter) CloseSnapshot(ctx context.Context, mark coord.NodeMark, remember bool) error {
	defer s.snapshots.End(mark.Snapshot)
	if !remember {
		return nil
	}
	n := s.node
	return n.calls.run(ctx, 0, func() error {
		// An earlier call whose response was lost may have stored the mark.
		if lineage, err := snapshot.Lineage(n.db, mark); err != nil || lineage != coord.LineageUnknown {
			return err
		}
		return s.snapshots.Read(mark.Snapshot, func(held *snapshot.Snapshot) error {
			b := n.db.newBatch()
			defer b.Close()
			if err := cmp.Or(n.space.CheckSmall(), snapshot.Remember(n.db, b, held.Mark)); err != nil {
				return err
			}
			return n.db.commit(b)
		})
	})
}

// load is like records.load, but reads from a snapshot, and neither reads nor fills the cache.
func (s *snapshotter) load(id coord.SnapshotID, e *entry, wanted int) error {
	return s.snapshots.Read(id, func(held *snapshot.Snapshot) error {
		key := layout.AppendKey(nil, layout.Record, e.key.Token, e.key.Keyspace, e.key.Key)
		rec, err := s.node.records.get(held, key)
		if err != nil {
			return err
		}
		e.head, e.size, e.known = rec.head, rec.size, rec.size <= wanted
		if e.known && rec.size > inlineBytes {
			e.value, err = longValue(held, key, rec.size)
		} else if e.known {
			e.value = rec.inline
		}
		return err
	})
}

// forgetPast ends all snapshots and adds the removal of all marks to a batch, before the node deletes whole ranges.
// Pebble removes an excised range from open snapshots too. The caller runs on the committer and has locked Node.content.
func (s *snapshotter) forgetPast(b *layout.Batch) {
	s.snapshots.EndAll()
	s.history.Clear(b)
}

// noteDrop records in a batch that the batch drops a key's tombstone or expired version, so that no incremental backup
// builds on a mark from before that version. Backups contain neither internal keys nor the keys of deleted tenants.
func (s *snapshotter) noteDrop(b *layout.Batch, ch *change, recordKey []byte) {
	n, key := s.node, &ch.before.key
	if coord.IsInternalKey(key.Key) || n.catalog.deleted(key.Keyspace) {
		return
	}
	stored := n.committer.now // The present moment is an upper bound if this batch has written the version, or the read fails.
	if rec, err := n.records.get(n.db, recordKey); err == nil && !ch.applied {
		stored = rec.stored
	}
	s.history.Drop(b, stored.exported())
}
