package pebble

import (
	"cmp"
	"context"
	"fmt"

	"github.com/pairdb/coordinator/backends/pebble/internal/diskstate"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/ring"
)

// CheckLostCommits implements coord.LostCommitChecker. An empty UUID means the node's current disk,
// because the caller has not registered a disk yet.
func (n *Node) CheckLostCommits(uuid string, synced uint64) {
	s := n.disk.State()
	sameDisk := cmp.Or(uuid, s.UUID) == s.UUID // The commit numbers of another disk prove nothing.
	if !sameDisk || !s.Lacks(synced) {
		return
	}

	// The node loses its vote in memory first, because the caller's requests follow at once.
	former := n.disk.Suspend(synced)
	if former != 0 { // A suspended disk has generation 0, so only the first coordinator causes a warning.
		n.opts.Warn("the disk lacks writes that this node has acknowledged: it is an older copy, " +
			"or has lost the end of its log; the node has no vote until it is rebuilt")
	}

	// The loss is also stored, so that a restart does not give the vote back.
	n.calls.post(func() error {
		current := n.disk.State()
		if current.UUID != s.UUID || !current.Lacks(synced) {
			return nil // The disk has since been wiped, or a coordinator has accepted the loss.
		}
		next := current.Lose(former)
		n.disk.Set(next) // The node must reject calls at once, even before the loss of commits is recorded on disk.
		return n.commitDisk(n.db.newBatch(), next)
	})
}

// commitDisk commits a batch together with a new diskstate.State, puts that state into effect, and closes the batch.
func (n *Node) commitDisk(b *layout.Batch, next diskstate.State) error {
	defer b.Close()
	n.disk.Write(b, next)
	if err := n.db.commit(b); err != nil {
		return err
	}
	n.disk.Set(next)
	return nil
}

// Advance implements coord.Replica.
func (n *Node) Advance(ctx context.Context, expected, minGeneration uint64) (uint64, error) {
	raise := func() error {
		current := n.disk.State()
		next, err := current.Raise(expected, minGeneration, n.db.changed.Load())
		if next == current {
			return err // The disk is older than expected, or needs no new generation.
		}
		if err := n.commitDisk(n.db.newBatch(), next); err != nil {
			return err
		}
		n.db.changed.Store(false)
		return nil
	}
	if err := n.calls.run(ctx, 0, raise); err != nil {
		return 0, fmt.Errorf("raise the generation: %w", err)
	}
	return n.disk.State().Generation, nil
}

// Clear implements coord.Replica.
func (n *Node) Clear(ctx context.Context, below uint64, uuid string) (bool, error) {
	var wiped bool
	err := n.calls.run(ctx, 0, func() (err error) {
		wiped, err = n.wipe(below, uuid)
		return err
	})
	if err != nil {
		return false, fmt.Errorf("clear the data directory: %w", err)
	}
	return wiped, nil
}

// wipe gives a disk whose generation is below a bound a new UUID, and reports whether the disk has that UUID.
// It deletes all keys, indexes, change logs and low-water marks.
// The epoch, Paxos promises, the topology and the tenant records stay.
func (n *Node) wipe(below uint64, uuid string) (bool, error) {
	n.content.Lock()
	defer n.content.Unlock()
	s := n.disk.State()
	if s.UUID == uuid {
		return true, nil // A repeated call must not delete what has been rebuilt since the first one.
	}
	if s.Generation >= below {
		return false, nil // This is not the outdated disk that the caller has seen.
	}

	// The data and the UUID change in one commit, so that an empty disk never votes under the old UUID.
	b := n.db.newBatch()
	b.RemoveAll(layout.LowWater, layout.Expiry, layout.Index, layout.Name, layout.Garbage,
		layout.Record, layout.Value, layout.Change, layout.Watch)
	b.PutNumber(layout.KeyCountKey, 0)
	n.tree.Invalidate(b)
	n.eraser.ledger.NoteSpan(b, ring.Everything())
	n.invalidateBackups(b)
	if err := n.commitDisk(b, s.Wipe(uuid)); err != nil {
		return false, err
	}

	// The state in memory follows the disk, which is now empty.
	n.records.count.Store(0)
	for at := range n.lowWaterMarks {
		n.lowWaterMarks[at].Store(0)
	}
	n.records.cache.Reset(true)
	n.tree.Empty()
	n.changes.Clear()
	n.space.Wiped(n.db.Metrics().DiskSpaceUsage())
	return true, nil
}
