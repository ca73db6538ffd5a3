package hashtree

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/expiry"
	"github.com/pairdb/coordinator/backends/pebble/internal/jobs"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

const (
	// A checkpoint is due when the log has grown to logFactor times the last checkpoint, plus minLogBytes.
	// So the cost of checkpoints is proportional to the changes.
	logFactor   = 3
	minLogBytes = 256 << 10
	// A log that is overdue by as much again, plus overdueBytes, is discarded. Its disk is probably full.
	overdueBytes = 64 << 20

	// One step of a checkpoint writes about stepWork leaves and entries, because writes wait for the step.
	stepWork = 16 << 10
)

// log is the tree on disk: a redo log with fuzzy checkpoints (Gray and Reuter, "Transaction Processing", 1993).
//
//	namespace | sequence number (8 bytes, big-endian)  ->  operations (see codec.go)
//
// Every commit of keys includes a record with its deltas. A checkpoint writes the sizes and then all leaves into the
// same log, in steps between which commits continue. Its last step deletes the records before its first step.
// A replay may add a delta to a leaf that the checkpoint has not reached yet, but then overwrites that leaf.
//
// Splits of leaves are logged, and merges are not. So a replay has a boundary wherever the tree has one.
type log struct {
	due    jobs.Signal // due is signalled when a checkpoint may be needed.
	record encoder
	key    []byte // key is a reusable buffer.
	extent

	// The cutoff moves without a commit. The next record catches up, and the log is right for its own cutoff.
	cutoff expiry.Position
	moved  sizes // moved is what the sizes have gained since that cutoff.

	checkpoint *checkpoint // checkpoint is in progress, or nil.
}

// extent describes the records of a log.
type extent struct {
	active          bool   // active is set if there are records, which every commit must then continue.
	first, next     uint64 // The records have the sequence numbers from first up to but not including next.
	bytes           int64
	checkpointBytes int64 // checkpointBytes is the size of the last complete checkpoint, or 0 if there is none.
}

type checkpoint struct {
	first       uint64     // first is the sequence number of the first step.
	bytesBefore int64      // bytesBefore is the size of the records before that step.
	bytes       int64      // bytes is the size of the steps so far.
	from        ring.Token // from is the first token that has not been written.
}

const logKeyBytes = 9

func appendLogKey(dst []byte, sequence uint64) []byte {
	return binary.BigEndian.AppendUint64(append(dst, layout.Tree), sequence)
}

func (l *log) dueAt() int64 { return logFactor*l.checkpointBytes + minLogBytes }

// put adds the current record to a batch.
func (l *log) put(b *layout.Batch) {
	l.key = appendLogKey(l.key[:0], l.next)
	b.Put(l.key, l.record.bytes)
	l.next++
	l.bytes += int64(logKeyBytes + len(l.record.bytes))
	if l.bytes > l.dueAt() {
		l.due.Notify()
	}
}

// trim deletes the records below a sequence number. It begins where the last deletion ended, because Pebble keeps
// n nested range deletions of a memtable as n*n/2 fragments.
func (l *log) trim(b *layout.Batch, below uint64) {
	if l.first < below {
		b.Keep(b.DeleteRange(appendLogKey(nil, l.first), appendLogKey(nil, below), nil))
		l.first = below
	}
}

// beginRecord starts the next record, with the move of the cutoff since the previous one.
func (t *Tree) beginRecord() *encoder {
	l := &t.log
	l.record = encoder{bytes: l.record.bytes[:0]}
	if l.cutoff != t.cutoff || len(l.moved) > 0 {
		l.record.cutoff(t.cutoff)
		l.record.sizes(l.moved)
		l.cutoff = t.cutoff
		clear(l.moved)
	}
	return &l.record
}

// DiscardLog deletes the log. The next checkpoint begins a new one.
func (t *Tree) DiscardLog(b *layout.Batch) {
	l := &t.log
	if l.active {
		b.RemoveAll(layout.Tree) // This is rare, and must also remove records that should not be there.
	}
	l.extent = extent{first: l.next, next: l.next}
	l.checkpoint = nil
	l.due.Notify()
}

// Log adds the changes of a batch to that batch. The caller passes them to Apply after the commit.
func (t *Tree) Log(b *layout.Batch, changes []Change) {
	l := &t.log
	if !l.active || len(changes) == 0 {
		return
	}
	if l.bytes > 2*max(l.dueAt(), int64(t.entries)*EntryBytes)+overdueBytes {
		t.DiscardLog(b)
		return
	}

	record := t.beginRecord()
	var totals Totals
	var size coord.Usage
	for i := range changes {
		key := changes[i].Key
		d := t.deltaOf(&changes[i])
		record.delta(key, d.keys, d.sum, d.bytes)
		totals.add(d.totals)
		size.Add(d.size, 1)
		if i == len(changes)-1 || changes[i+1].Key.Keyspace != key.Keyspace { // Neighbours share one operation.
			record.size(key.Keyspace, size)
			size = coord.Usage{}
		}
	}
	record.totals(totals)
	l.put(b)
}

// CheckpointSignal returns a channel that receives when CheckpointDue may have become true.
func (t *Tree) CheckpointSignal() <-chan struct{} { return t.log.due }

// CheckpointDue reports whether Checkpoint should be called.
func (t *Tree) CheckpointDue() bool {
	l := &t.log
	return t.totals.Counted && (l.checkpointBytes == 0 || l.bytes > l.dueAt())
}

// Checkpoint adds the next step of a checkpoint to a batch, and returns which part is done, from 0 to 1.
// The tree must be counted.
func (t *Tree) Checkpoint(b *layout.Batch) (done float64) {
	l := &t.log
	record := t.beginRecord()
	if l.checkpoint == nil {
		l.checkpoint = &checkpoint{first: l.next, bytesBefore: l.bytes}
		l.active = true
		record.begin(&t.counts)
	}
	c := l.checkpoint

	from := t.leafOf(c.from)
	end := from
	for work := 0; work < stepWork && end < len(t.leaves); end++ {
		work += 1 + len(t.leaves[end].entries)
	}
	last := t.span(end - 1).Last
	record.leaves(t.leaves[from:end], last)
	c.bytes += int64(len(record.bytes))
	c.from = last + 1

	if last == lastToken {
		record.end(c.bytes)
		l.trim(b, c.first)
		l.bytes -= c.bytesBefore
		l.checkpointBytes = c.bytes
		l.checkpoint = nil
	}
	l.put(b)
	return ring.Span{Last: last}.Share()
}

// errNoCheckpoint means that a log is empty, or that its first checkpoint was interrupted.
var errNoCheckpoint = errors.New("the log has no complete checkpoint")

// replay reads a log.
func replay(r pebble.Reader, limits Limits) (counts, extent, error) {
	d := decoder{counts: oneLeaf(limits)}
	var e extent
	err := layout.Each(r, layout.Tree, func(key, record []byte) error {
		if len(key) != logKeyBytes-1 {
			return errMalformed
		}
		sequence := binary.BigEndian.Uint64(key)
		if !e.active {
			e = extent{active: true, first: sequence, next: sequence}
		}
		if sequence != e.next {
			return fmt.Errorf("%w: record %d of the log is missing", coord.ErrCorrupt, e.next)
		}
		e.next++
		e.bytes += int64(logKeyBytes + len(record))
		return d.replay(record)
	})

	e.checkpointBytes = d.checkpointBytes
	if err == nil && e.checkpointBytes == 0 {
		err = errNoCheckpoint
	}
	return d.counts, e, err
}

// Load restores the tree at a start of the node, after SetEdges. keys is the number of keys in the database.
// If the log is unusable, the batch deletes it and the tree stays uncounted. An error then only gives the reason.
func (t *Tree) Load(r pebble.Reader, b *layout.Batch, keys int64) error {
	loaded, extent, err := replay(r, t.limits)
	if err == nil && loaded.totals.Keys != keys {
		err = fmt.Errorf("the log counts %d keys, and the node %d", loaded.totals.Keys, keys)
	}
	if err != nil {
		b.RemoveAll(layout.Tree)
		if errors.Is(err, errNoCheckpoint) {
			return nil
		}
		return err
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	loaded.edges = t.edges
	t.counts = loaded
	t.totals.Counted = true
	t.mergeLeaves() // The log may have the edges of former rings.
	t.fit()
	t.log.extent = extent
	t.log.cutoff = t.cutoff
	return nil
}

// LogSummary returns what a replay of the log should yield, or nil if the log has no complete checkpoint.
func (t *Tree) LogSummary() *Summary {
	if t.log.checkpointBytes == 0 {
		return nil
	}
	s := t.Summary()
	s.cutoff = t.log.cutoff
	for name, growth := range t.log.moved {
		s.sizes.add(name, *growth, -1)
	}
	return s
}

// VerifyLog compares the log in a snapshot with the result of LogSummary at the moment of that snapshot.
func VerifyLog(snapshot pebble.Reader, want *Summary) error {
	loaded, _, err := replay(snapshot, want.limits)
	if err != nil {
		return err
	}
	return loaded.Summary().Compare(want)
}
