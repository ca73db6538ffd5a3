package pebble

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/backends/pebble/internal/scanslots"
	"github.com/pairdb/coordinator/backends/pebble/internal/snapshot"
	"github.com/pairdb/coordinator/coord"
)

// holdCommits serves a coord.HoldRequest. It takes a snapshot, and returns while commits are still held back.
func (n *Node) holdCommits(ctx context.Context, h coord.Header, req coord.HoldRequest) (coord.Moment, error) {
	// The hold occupies the committer's critical section, so all queued writes wait.
	taken := make(chan coord.Moment, 1)
	ended := n.tasks.start(ctx, h.Epoch, func(cs *criticalSection) error { return n.hold(ctx, cs, h, req, taken) })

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
func (n *Node) hold(
	ctx context.Context, cs *criticalSection, h coord.Header, req coord.HoldRequest, taken chan<- coord.Moment,
) error {
	// The task may have waited in the queue. Writes must not stop for a snapshot that nobody can use any more.
	if err := cmp.Or(ctx.Err(), n.recheck(h)); err != nil {
		return err
	}
	if n.multiKey.Len() > 0 {
		return coord.ErrPromisesOpen
	}

	mark := coord.NodeMark{Snapshot: req.Snapshot, At: cs.tick()}
	n.pins.NoteSnapshot(mark.At.Clock)
	snap := &snapshot.Snapshot{
		Snapshot: n.db.NewSnapshot(), Mark: mark, Indexed: !n.records.unindexed.Load(),
		MinFree: n.space.SnapshotFloor(),
	}
	return n.snapshots.Hold(snap, min(req.Limit, coord.MaxHoldTime), n.background.Done(), func() { taken <- mark.At })
}

// releaseCommits serves a coord.ReleaseRequest.
func (n *Node) releaseCommits(ctx context.Context, req coord.ReleaseRequest) (delta coord.Delta, err error) {
	if err := n.snapshots.Release(req.Snapshot); err != nil {
		return coord.Delta{}, err
	}
	if req.Base.Snapshot == 0 {
		return coord.Delta{}, nil // The backup builds on no earlier one.
	}

	end, err := n.beginScan(ctx, scanslots.Background, coord.Header{})
	if err != nil {
		return coord.Delta{}, fmt.Errorf("look up the mark of the previous backup: %w", err)
	}
	defer end()
	err = n.snapshots.Read(req.Snapshot, func(snap *snapshot.Snapshot) (err error) {
		delta.Lineage, err = snapshot.Lineage(snap, req.Base)
		return err
	})
	if delta.Lineage == coord.LineageIntact {
		n.journal.NoteBase(req.Base.At)
		delta.Keyspaces, delta.Known = n.journal.ChangedKeyspaces(req.Base.At)
	}
	return delta, err
}

// closeSnapshot serves a coord.CloseSnapshotRequest.
func (n *Node) closeSnapshot(ctx context.Context, req coord.CloseSnapshotRequest) error {
	mark := req.Mark
	defer n.snapshots.End(mark.Snapshot)
	if !req.Remember {
		return nil
	}
	return n.tasks.run(ctx, 0, func(cs *criticalSection) error {
		// An earlier call whose response was lost may have stored the mark.
		if lineage, err := snapshot.Lineage(n.db, mark); err != nil || lineage != coord.LineageUnknown {
			return err
		}
		return n.snapshots.Read(mark.Snapshot, func(snap *snapshot.Snapshot) error {
			return cs.commit(note, func(w *writer) error { return snapshot.Remember(n.db, w.Batch, snap.Mark) })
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

// backups knows on which earlier snapshots an incremental backup can build.
type backups struct {
	history   snapshot.History
	snapshots *snapshot.Table
	records   *records
	catalog   *catalog
	key       []byte // key is a reusable buffer.
}

// apply records the drops of tombstones and expired versions, so that no backup builds on a mark from before such a
// version. Deleted tenants are in no backup, and an idempotency record that a chain keeps too long loses no data.
func (b *backups) apply(w *writer, changes []change) {
	for i := range changes {
		ch := &changes[i]
		key := &ch.before.key
		if ch.lowWater != 0 && !coord.IsInternalKey(key.Key) && !b.catalog.deleted(w, key.Keyspace) {
			b.history.Drop(w.Batch, b.storedAt(w, ch))
		}
	}
}

// storedAt returns when the node stored the version that a change drops, or a later moment.
func (b *backups) storedAt(w *writer, ch *change) coord.Moment {
	if ch.beforeStored != (coord.Moment{}) {
		return ch.beforeStored
	}
	b.key = layout.AppendKey(b.key[:0], layout.Record, &ch.before.key)
	rec, err := b.records.get(b.records.db, b.key)
	if err != nil || ch.applied {
		return w.now
	}
	return rec.stored
}

// lose removes all marks, because no backup would learn of the lost keys. It also ends all snapshots, because Pebble
// cuts an excised range out of them too.
func (b *backups) lose(w *writer, _ *loss) {
	b.snapshots.EndAll()
	b.history.Clear(w.Batch)
}

func (b *backups) load(db *pebble.DB, _ *writer) error { return b.history.Load(db) }
func (b *backups) save(*writer)                        {}

// pins knows which placeholders the next incremental backup must see. They are kept in memory.
type pins struct {
	*snapshot.Pins
	clock *nodeClock
}

func (p *pins) apply(w *writer, changes []change) {
	for i := range changes {
		before, after := changes[i].before, changes[i].after
		p.NoteChange(&after.key, &before.head, &after.head, before.changedAt, w.now.Clock)
	}
}

func (p *pins) load(*pebble.DB, *writer) error {
	p.Pins = snapshot.NewPins(p.clock.ranBefore)
	return nil
}

func (p *pins) save(*writer)        {}
func (p *pins) lose(*writer, *loss) {} // A surplus pin only delays a drop.

// lowWaterOfDrop returns the timestamp that the low-water mark must take over if a version is dropped, or 0.
// Without the low-water mark, a new write could get a lower timestamp, and lose against a tombstone on another replica.
func (p *pins) lowWaterOfDrop(e *entry, wall time.Time) int64 {
	if p.MayDropEarly(&e.key, &e.head, e.changedAt) {
		// The promise of a placeholder's ballot keeps later versions above it.
		// A low-water mark this recent would preempt the range's writes.
		return 0
	}
	if e.head.Tombstone || e.head.Expired(wall) || coord.EndsByAge(e.key.Key, &e.head) {
		return e.head.Timestamp
	}
	return 0
}
