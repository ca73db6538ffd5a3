package snapshot

import (
	"encoding/binary"
	"fmt"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
)

// markLifetime is for how much of the node's running time a mark is remembered.
const markLifetime = 90 * 24 * time.Hour

// The namespace layout.Mark has two kinds of keys. Numbers have 8 bytes, big-endian.
//
//	'b' 'd'                                 incarnation | clock of the newest dropped tombstone
//	'b' 'm' clock | incarnation | snapshot  no value
const (
	droppedKey = string(layout.Mark) + "d"
	markPrefix = string(layout.Mark) + "m"
)

// History decides whether an incremental backup can build on an earlier snapshot (see coord.Lineage).
//
// A mark contains the snapshot's random id, and is stored on the disk. So a copy of the disk knows exactly the marks
// from before the copy was made, whatever the clocks do. Only the goroutine that commits may use a History.
type History struct {
	dropped coord.Moment // dropped is the latest moment at which the node had stored a tombstone that is now gone.
}

// Load reads the History at a start of the node.
func (h *History) Load(r pebble.Reader) error {
	b, err := layout.Get(r, []byte(droppedKey))
	if err != nil || b == nil {
		return err
	}
	if len(b) != 16 {
		return fmt.Errorf("read the moment of the last dropped tombstone: %w", coord.ErrCorrupt)
	}
	h.dropped = coord.Moment{
		Incarnation: binary.BigEndian.Uint64(b), Clock: time.Duration(binary.BigEndian.Uint64(b[8:])),
	}
	return nil
}

// Drop records in a batch that the batch drops a tombstone or an expired version. stored is when the
// node stored that version.
func (h *History) Drop(b *layout.Batch, stored coord.Moment) {
	if stored.After(h.dropped) {
		h.dropped = stored
		b.Put([]byte(droppedKey), appendNumbers(nil, stored.Incarnation, uint64(stored.Clock)))
	}
}

// Clear adds the removal of all marks to a batch that loses keys.
func (h *History) Clear(b *layout.Batch) {
	b.RemoveAll(layout.Mark)
	h.dropped = coord.Moment{}
}

// Remember adds a mark to a batch, and the removal of the marks that are too old.
func Remember(r pebble.Reader, b *layout.Batch, mark coord.NodeMark) error {
	end := appendNumbers([]byte(markPrefix), uint64(max(mark.At.Clock-markLifetime, 1)))
	old, err := layout.NewIter(r, []byte(markPrefix), end)
	if err != nil {
		return err
	}
	for old.First(); old.Valid(); old.Next() {
		b.Remove(old.Key())
	}
	b.Put(markKey(mark), nil)
	return layout.Explain(old.Close())
}

// Lineage returns whether r has every change since a mark.
func Lineage(r pebble.Reader, mark coord.NodeMark) (coord.Lineage, error) {
	var h History
	found, err := layout.Get(r, markKey(mark))
	if err == nil {
		err = h.Load(r)
	}
	switch {
	case err != nil || found == nil:
		return coord.LineageUnknown, err
	case h.dropped.After(mark.At):
		return coord.LineageCollected, nil
	}
	return coord.LineageIntact, nil
}

func markKey(m coord.NodeMark) []byte {
	return appendNumbers([]byte(markPrefix), uint64(m.At.Clock), m.At.Incarnation, uint64(m.Snapshot))
}

func appendNumbers(b []byte, numbers ...uint64) []byte {
	for _, n := range numbers {
		b = binary.BigEndian.AppendUint64(b, n)
	}
	return b
}
