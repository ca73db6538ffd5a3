package pebble

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/mutant"
)

const maxTopologyBytes = 4 << 20

// epochState is the highest epoch that the node knows, and the newest topology. The
// committer changes it with a commit of its own, between the calls of lower epochs and
// those of higher ones.
type epochState struct {
	current  atomic.Uint64 // durable; never falls
	topology atomic.Pointer[topology]
}

type topology struct {
	epoch   uint64
	encoded []byte
}

func (s *epochState) load(n *Node) error {
	epoch, err := n.number(epochKey)
	if err != nil {
		return err
	}
	b, err := n.get([]byte(topologyKey))
	if err == nil && b != nil && len(b) < 8 {
		err = coord.ErrCorrupt
	}
	if err != nil {
		return fmt.Errorf("read topology: %w", err)
	}
	known := new(topology)
	if b != nil {
		known = &topology{binary.BigEndian.Uint64(b), b[8:]}
	}
	s.current.Store(epoch)
	s.topology.Store(known)
	return nil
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

// adopt makes an epoch durable, with its topology if one is given. Only the committer
// calls it.
func (n *Node) adopt(epoch uint64, encoded []byte) error {
	b := n.newBatch()
	defer b.Close()
	if n.epoch.behind(epoch) {
		b.setNumber(epochKey, epoch)
	}
	next := n.epoch.topology.Load()
	if len(encoded) > 0 && epoch > next.epoch {
		stored := append(binary.BigEndian.AppendUint64(nil, epoch), encoded...)
		b.set([]byte(topologyKey), stored)
		next = &topology{epoch, stored[8:]}
	}
	if err := b.commit(); err != nil {
		return err
	}
	if n.epoch.behind(epoch) {
		n.promised.Store(n.promises.Stored())
	}
	n.epoch.topology.Store(next)
	n.epoch.current.Store(max(epoch, n.epoch.current.Load()))
	n.changes.wakeAll() // watches learn of the new ring
	return nil
}

// Adopt implements coord.Replica.
func (n *Node) Adopt(ctx context.Context, epoch uint64, encoded []byte) error {
	if len(encoded) > maxTopologyBytes {
		return fmt.Errorf("%w: the topology has %d bytes, at most %d are accepted", coord.ErrReplicaRejected, len(encoded), maxTopologyBytes)
	}
	if err := n.epoch.check(epoch); err != nil {
		return err
	}
	if !n.epoch.behind(epoch) && (len(encoded) == 0 || n.epoch.topology.Load().epoch == epoch) {
		return nil
	}
	encoded = slices.Clone(encoded)
	return n.run(ctx, 0, func() error {
		if err := n.epoch.check(epoch); err != nil {
			return err
		}
		return n.adopt(epoch, encoded)
	})
}

// reach makes the node know an epoch, or rejects a lower one.
func (n *Node) reach(ctx context.Context, epoch uint64) error {
	if n.epoch.behind(epoch) {
		return n.Adopt(ctx, epoch, nil)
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
