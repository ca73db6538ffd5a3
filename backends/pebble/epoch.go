package pebble

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
)

// epochState is the highest epoch that the node knows. The committer stores a new epoch in a separate commit,
// after the calls of lower epochs and before the calls of the new epoch.
type epochState struct {
	current  atomic.Uint64 // current is the node's ring epoch, which is already on disk and never falls.
	promised atomic.Int64  // promised is a timestamp above all Paxos ballots promised before the current epoch.
}

func (s *epochState) load(r pebble.Reader, supports coord.ClusterVersions) error {
	epoch, err := layout.Number(r, layout.EpochKey)
	s.current.Store(epoch)
	return cmp.Or(err, supports.CheckEpoch(epoch))
}

// behind reports whether an epoch is higher than the node's.
func (s *epochState) behind(epoch uint64) bool { return epoch > s.current.Load() }

// check rejects an epoch below the node's epoch. Epoch 0 always passes.
func (s *epochState) check(epoch uint64) error {
	if current := s.current.Load(); epoch != 0 && epoch < current {
		return &coord.StaleRingError{Epoch: current}
	}
	return nil
}

// adopt commits a batch, and raises the node's epoch in the same commit if the given epoch is higher. adopt rejects
// an epoch whose data format (cluster version) this build does not support. adopt runs on the committer goroutine.
func (n *Node) adopt(epoch uint64, b *layout.Batch) error {
	if !n.epoch.behind(epoch) {
		return n.db.commit(b)
	}
	if err := n.opts.Supports.CheckEpoch(epoch); err != nil {
		return fmt.Errorf("%w: %w", coord.ErrReplicaRejected, err)
	}
	b.PutNumber(layout.EpochKey, epoch)
	if err := n.commitFormats(epoch, b); err != nil {
		return err
	}
	n.epoch.promised.Store(n.promises.Stored())
	n.epoch.current.Store(epoch)
	n.changes.WakeAll() // Clients that wait for key changes are woken, because the new epoch may have moved their keys.
	return nil
}

// commitFormats commits a batch together with the changes of the data directory that an epoch's cluster version brings.
func (n *Node) commitFormats(epoch uint64, b *layout.Batch) error {
	version := coord.ClusterVersionOf(epoch)
	empty := n.records.count.Load() == 0
	if version >= coord.ClusterVersion2 {
		n.names.Entries.Begin(b, empty)
	}
	if version >= coord.ClusterVersion4 {
		n.auditor.beginStoring(b)
		n.names.Heads.Begin(b, empty)
		n.garbage.Begin(b, empty)
		n.eraser.ledger.Begin(b)
	}

	if err := n.db.commit(b); err != nil {
		return err
	}
	n.indexer.publish()
	n.indexer.signal()
	return nil
}

// ensureEpoch raises the node's epoch to the given epoch, or rejects an epoch below the node's epoch.
func (n *Node) ensureEpoch(ctx context.Context, epoch uint64) error {
	if n.epoch.behind(epoch) {
		return n.calls.run(ctx, epoch, func() error { return nil })
	}
	return n.epoch.check(epoch)
}
