package pebble

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/mutant"
)

// epochState is the highest epoch that the node knows. The committer changes it with a
// commit of its own, between the calls of lower epochs and those of higher ones.
type epochState struct {
	current atomic.Uint64 // durable; never falls
}

func (s *epochState) load(n *Node) error {
	epoch, err := n.number(epochKey)
	s.current.Store(epoch)
	return cmp.Or(err, n.opts.Supports.CheckEpoch(epoch))
}

// behind reports whether an epoch is higher than the node's.
func (s *epochState) behind(epoch uint64) bool { return epoch > s.current.Load() }

// check rejects an epoch that is lower than the node's. 0 is not checked.
func (s *epochState) check(epoch uint64) error {
	if current := s.current.Load(); epoch != 0 && epoch < current && mutant.Planted != mutant.LowEpochs {
		return &coord.StaleRingError{Epoch: current}
	}
	return nil
}

// adopt makes an epoch durable, unless the node knows a higher one, together with a batch.
// It rejects an epoch of a cluster version that this build does not support. Only the
// committer calls it.
func (n *Node) adopt(epoch uint64, b *batch) error {
	if !n.epoch.behind(epoch) {
		return b.commit()
	}
	if err := n.opts.Supports.CheckEpoch(epoch); err != nil {
		return fmt.Errorf("%w: %w", coord.ErrReplicaRejected, err)
	}
	b.setNumber(epochKey, epoch)
	if err := b.commit(); err != nil {
		return err
	}
	n.promised.Store(n.promises.Stored())
	n.epoch.current.Store(epoch)
	n.changes.wakeAll() // watches learn of the new ring
	return nil
}

// reach makes the node know an epoch, or rejects a lower one.
func (n *Node) reach(ctx context.Context, epoch uint64) error {
	if n.epoch.behind(epoch) {
		return n.run(ctx, epoch, func() error { return nil })
	}
	return n.epoch.check(epoch)
}

// callTask is the kind of a call that the node makes for itself. Its caller is a *task.
const callTask = ^coord.CallKind(0)

// task is a function that the committer runs between calls.
type task struct {
	do   func() error
	done chan error // capacity 1
}

// Done implements coord.Caller.
func (t *task) Done(c *coord.Call) { t.done <- c.Err }

// post has the committer run a function, unless too many calls are waiting. It does not wait.
func (n *Node) post(do func() error) {
	n.enqueue(n.writes, &coord.Call{Kind: callTask, Caller: &task{do, make(chan error, 1)}})
}

// run has the committer run a function at an epoch, and waits for it.
func (n *Node) run(ctx context.Context, epoch uint64, do func() error) error {
	t := &task{do, make(chan error, 1)}
	call := &coord.Call{Kind: callTask, Epoch: epoch, Caller: t}
	call.Deadline, _ = ctx.Deadline()
	n.enqueue(n.writes, call)
	select {
	case err := <-t.done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", coord.ErrReplicaUnavailable, ctx.Err())
	}
}
