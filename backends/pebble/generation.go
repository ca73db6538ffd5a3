package pebble

import (
	"cmp"
	"context"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/diskstate"
	"github.com/pairdb/coordinator/coord"
)

// diskState is the identity of the data directory, and the numbers that expose an older copy of it.
type diskState struct {
	*diskstate.Disk
	nodeID string
	clock  *nodeClock
}

func (d *diskState) load(db *pebble.DB, w *writer) error {
	uuid, err := diskstate.Identify(db, d.nodeID, w.Batch)
	if err != nil {
		return err
	}
	d.Disk, err = diskstate.Load(db, d.nodeID, uuid, d.clock.incarnation)
	return err
}

func (d *diskState) save(w *writer) { d.Write(w.Batch, d.State()) }

// replace makes a commit store a new state, which takes effect when it is durable.
func (d *diskState) replace(w *writer, next diskstate.State) {
	d.Write(w.Batch, next)
	w.whenDurable(func() { d.Set(next) })
}

// commit stores a new state by itself.
func (d *diskState) commit(cs *criticalSection, next diskstate.State) error {
	return cs.commit(fence, func(w *writer) error {
		d.replace(w, next)
		return nil
	})
}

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
	n.tasks.start(context.Background(), 0, func(cs *criticalSection) error {
		current := n.disk.State()
		if current.UUID != s.UUID || !current.Lacks(synced) {
			return nil // The disk has since been cleared, or a coordinator has accepted the loss.
		}
		next := current.Lose(former)
		n.disk.Set(next) // The node must reject calls at once, even before the loss of commits is recorded on disk.
		return n.disk.commit(cs, next)
	})
}

// raiseGeneration serves a coord.RaiseGenerationRequest.
func (n *Node) raiseGeneration(ctx context.Context, req coord.RaiseGenerationRequest) (uint64, error) {
	raise := func(cs *criticalSection) error {
		current := n.disk.State()
		next, err := current.Raise(req.Known, req.AtLeast, cs.changed)
		if next == current {
			return err // The disk is older than expected, or needs no new generation.
		}
		if err := n.disk.commit(cs, next); err != nil {
			return err
		}
		cs.changed = false
		return nil
	}
	if err := n.tasks.run(ctx, 0, raise); err != nil {
		return 0, fmt.Errorf("raise the generation: %w", err)
	}
	return n.disk.State().Generation, nil
}

// clearOlder serves a coord.ClearRequest.
func (n *Node) clearOlder(ctx context.Context, req coord.ClearRequest) (bool, error) {
	var cleared bool
	err := n.tasks.run(ctx, 0, func(cs *criticalSection) (err error) {
		cleared, err = n.clearDisk(cs, req.Below, req.UUID)
		return err
	})
	if err != nil {
		return false, fmt.Errorf("clear the data directory: %w", err)
	}
	return cleared, nil
}

// clearDisk gives a disk whose generation is below a bound a new UUID, and reports whether it has that UUID.
// All records go, with all that derives from them. The node's own state stays.
func (n *Node) clearDisk(cs *criticalSection, below uint64, uuid string) (bool, error) {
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
	err := cs.commit(fence, func(w *writer) error {
		n.disk.replace(w, s.Clear(uuid)) // The disk loses its vote before the cache says that all keys are absent.
		cs.lose(w, lossOfEverything())
		return nil
	})
	return err == nil, err
}
