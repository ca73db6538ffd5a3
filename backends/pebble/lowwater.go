package pebble

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// lowWaterMarks holds, for each range of tokens, the timestamp that new versions must exceed: the highest of a dropped
// tombstone or of a Paxos promise far in the future. Marks only rise, and do so before the drop becomes visible.
type lowWaterMarks struct {
	current [1 << coord.RangeBits]atomic.Int64 // current has the marks that apply to this node's calls.
	// stored has the marks on disk. These also cover the promises that the node has made since its start, and so are
	// for whoever lacks its memory: the node after a restart, or another node that takes over the range.
	stored [1 << coord.RangeBits]atomic.Int64
}

func (m *lowWaterMarks) of(t ring.Token) int64 { return m.current[coord.RangeOf(t)].Load() }

// raise lifts the timestamp that new versions in a token range must exceed. The timestamp never falls.
func (m *lowWaterMarks) raise(w *writer, at uint16, timestamp int64) {
	m.store(w, at, timestamp)
	if timestamp > m.current[at].Load() {
		m.current[at].Store(timestamp)
	}
}

// store is like raise, but takes effect only after a restart (see acceptor.Cover).
func (m *lowWaterMarks) store(w *writer, at uint16, timestamp int64) {
	if timestamp > m.stored[at].Load() {
		m.stored[at].Store(timestamp)
		w.PutNumber(string(layout.LowWaterKey(at)), uint64(timestamp))
	}
}

// apply lets the low-water mark replace a dropped tombstone in the same commit, so that no crash leaves neither.
func (m *lowWaterMarks) apply(w *writer, changes []change) {
	for i := range changes {
		if ch := &changes[i]; ch.lowWater != 0 {
			m.raise(w, coord.RangeOf(ch.after.key.Token), ch.lowWater)
		}
	}
}

// lose keeps the low-water marks after damage, because the node keeps its vote.
// A cleared node gets them from the other replicas.
func (m *lowWaterMarks) lose(w *writer, l *loss) {
	if !l.total {
		return
	}
	w.RemoveAll(layout.LowWater)
	w.whenDurable(func() {
		for at := range m.stored {
			m.current[at].Store(0)
			m.stored[at].Store(0)
		}
	})
}

func (m *lowWaterMarks) save(w *writer) {
	for at := range m.stored {
		if mark := m.stored[at].Load(); mark != 0 {
			w.PutNumber(string(layout.LowWaterKey(uint16(at))), uint64(mark))
		}
	}
}

func (m *lowWaterMarks) load(db *pebble.DB, _ *writer) error {
	return layout.Each(db, layout.LowWater, func(key, value []byte) error {
		if len(key) != 2 || len(value) != 8 {
			return fmt.Errorf("read low-water mark %x: %w", key, coord.ErrCorrupt)
		}
		at := binary.BigEndian.Uint16(key)
		mark := int64(binary.BigEndian.Uint64(value))
		m.current[at].Store(mark)
		m.stored[at].Store(mark)
		return nil
	})
}

// exchangeLowWaterMarks serves a coord.LowWaterMarksRequest.
func (n *Node) exchangeLowWaterMarks(
	ctx context.Context, h coord.Header, req coord.LowWaterMarksRequest,
) ([]coord.LowWaterMark, error) {
	if err := n.raiseLowWaterMarks(ctx, h.Epoch, req.Raise); err != nil {
		return nil, fmt.Errorf("raise low-water marks: %w", err)
	}

	// Each low-water mark includes this node's Paxos promises, so that a node that takes over the range keeps them.
	var all []coord.LowWaterMark
	promised := n.promises.beforeEpoch.Load()
	for at := range n.lowWaterMarks.stored {
		if timestamp := max(n.lowWaterMarks.stored[at].Load(), promised); timestamp != 0 {
			all = append(all, coord.LowWaterMark{Range: uint16(at), Timestamp: timestamp})
		}
	}
	return all, n.epoch.check(h.Epoch) // The ring may have changed during the call.
}

// raiseLowWaterMarks raises low-water marks in one commit.
func (n *Node) raiseLowWaterMarks(ctx context.Context, epoch uint64, marks []coord.LowWaterMark) error {
	if len(marks) == 0 {
		return nil
	}
	marks = slices.Clone(marks) // The task may still run after ctx has ended the call.
	raise := func(w *writer) error {
		for _, mark := range marks {
			n.lowWaterMarks.raise(w, mark.Range, mark.Timestamp)
		}
		return nil
	}
	return n.tasks.run(ctx, epoch, func(cs *criticalSection) error { return cs.commit(fence, raise) })
}
