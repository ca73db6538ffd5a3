package pebble

import (
	"cmp"
	"errors"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/backends/pebble/internal/jobs"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/backends/pebble/internal/recent"
	"github.com/pairdb/coordinator/backends/pebble/internal/reporting"
	"github.com/pairdb/coordinator/backends/pebble/internal/space"
	"github.com/pairdb/coordinator/coord"
)

// commitKind says what a commit is for. From that follow the free space that it needs, and how coordinators notice
// if the disk later lacks the commit (see package diskstate).
type commitKind uint8

const (
	// writes are the calls of a batch. Each of them has been admitted to the disk by itself.
	writes commitKind = iota
	// removal drops keys or values, or promises something so that they can be dropped.
	removal
	// fence stores what the node must refuse from now on, or since when it knows something. It cannot wait for space.
	fence
	// note stores something small that a coordinator will rely on, and can ask for again.
	note
	// refresh replaces a copy or a count that is out of date. It cannot wait for space either.
	refresh
	// bookkeeping stores the progress of background work.
	bookkeeping
	// rebuild writes much that can be derived from the records.
	rebuild
	// erasing is the bookkeeping of the eraser.
	erasing
)

// leastFree is the space that the eraser's commits need.
const leastFree = 1 << 20

// admit returns coord.ErrDiskFull if the disk lacks the room for a commit of this kind.
func (k commitKind) admit(disk *space.Monitor) error {
	switch k {
	case rebuild:
		return disk.Check() // It must not use up the reserve that deletions need.
	case removal, note, bookkeeping:
		return disk.CheckSmall()
	case erasing:
		// Nothing else is sure to free a full disk, so the eraser may use more of the reserve than the others.
		if err := disk.CheckSmall(); err != nil && disk.Free() < leastFree {
			return err
		}
	}
	return nil
}

// numbered reports whether coordinators count on the commit as on a vote. A disk that loses it must lose its vote.
// Only such a commit may change records.
func (k commitKind) numbered() bool { return k == writes || k == removal }

// outdatesCopies reports whether the commit is a reason to raise the disk's generation, which exposes older copies of
// the disk. Each rise is recorded in the topology, which the node stores by a refresh. If that counted too, an idle
// node's generation would rise for ever.
func (k commitKind) outdatesCopies() bool { return k.numbered() || k == fence || k == note }

// criticalSection is the exclusive right to change the node. Only the committer hands it out, so a function that takes
// a *criticalSection or a *writer runs between two commits: no record changes under it, and all that it
// reads is durable.
type criticalSection struct {
	db      *database
	records *records
	derived []derived
	space   *space.Monitor
	disk    *diskState
	checker *checker
	reindex jobs.Signal // reindex wakes the indexer.
	sync    bool        // sync is NodeOptions.Sync.

	// now is the node's incarnation and running time, as of the last tick.
	now coord.Moment
	// changed is set if a commit has outdated the copies of the disk since its generation last rose.
	changed bool
	writer  writer // writer is reused, with the room of its slices.

	// Other goroutines read the following fields.
	stall                stallDetector
	commits, commitNanos atomic.Int64
}

// tick returns a moment after those of all earlier commits, and before those of all later ones.
func (cs *criticalSection) tick() coord.Moment {
	clock := cs.records.clock
	cs.now = coord.Moment{Incarnation: clock.incarnation, Clock: max(clock.now(), cs.now.Clock+1)}
	return cs.now
}

// commit is the one way to change the database. It lets fill add to a writer, adds what derives from the staged changes
// of records, and returns when all of it is durable and visible. An empty commit is not written.
//
// fill may change the node's memory at once, because a node stops if a commit fails. For the same reason, fill must
// not fail after such a change: its error discards the commit.
func (cs *criticalSection) commit(kind commitKind, fill func(*writer) error) error {
	if err := kind.admit(cs.space); err != nil {
		return err
	}
	w := &cs.writer
	w.Batch = layout.NewBatch(cs.db.DB)
	w.kind = kind
	w.now = cs.tick()
	w.checker = cs.checker
	defer w.reset()

	if err := fill(w); err != nil {
		return err
	}
	if len(w.changes) > 0 {
		cs.records.write(w, w.changes)
		for _, d := range cs.derived {
			d.apply(w, w.changes)
		}
	}
	if kind == rebuild {
		cs.space.Write(int64(w.Len())) // A rebuild could fill the disk between two periodic measurements.
	}
	if w.sealed != nil {
		w.sealed()
	}

	cs.changed = cs.changed || (kind.outdatesCopies() && !w.Empty())
	if kind.numbered() && !w.Empty() {
		return cs.commitNumbered(w)
	}
	if err := cs.db.commit(w.Batch); err != nil {
		return err
	}
	w.publish()
	return nil
}

// commitNumbered writes and publishes a commit that coordinators count on.
func (cs *criticalSection) commitNumbered(w *writer) error {
	began := time.Now()

	// Pebble shows records before they are synced. A reader that meets such a record waits for this lock.
	cs.records.committing.Lock()
	defer cs.records.committing.Unlock()

	// By a commit's number, coordinators detect a disk that has lost the commit. Only synced commits are numbered,
	// because a node that does not sync may lose commits at any time.
	position := cs.disk.State().Synced
	if cs.sync {
		position = cs.disk.Stage(w.Batch)
	}
	if err := cs.db.commit(w.Batch); err != nil {
		return err
	}
	cs.disk.Committed(position)
	w.publish()
	cs.records.committed.Store(int64(w.now.Clock))

	cs.commits.Add(1)
	cs.commitNanos.Add(int64(time.Since(began)))
	return nil
}

// draft passes use a writer whose Pebble batch can be read, and is never committed.
func (cs *criticalSection) draft(use func(*writer) error) error {
	w := &writer{Batch: &layout.Batch{Batch: cs.db.NewIndexedBatch()}, now: cs.now}
	defer w.Close()
	return cmp.Or(use(w), w.Err)
}

// writer is a commit that is being put together. Records are changed through stage, and all else through Batch.
type writer struct {
	*layout.Batch
	kind    commitKind
	now     coord.Moment // now is the moment of the commit, which each of its records stores.
	checker *checker

	changes []change // changes has at most one change for each key.
	// sealed, unless nil, is called when Batch is complete and has copied all values, just before it is written.
	sealed  func()
	durable []func()
}

// stage adds the change of a key that the commit has not changed yet. It fails if the change violates an invariant.
func (w *writer) stage(ch change) error {
	if err := w.checker.checkChange(w, &ch); err != nil {
		return err
	}
	w.changes = append(w.changes, ch)
	return nil
}

// whenDurable runs a function once the commit has succeeded, after the functions that were added before.
// Whatever readers can see must change only then, because a crash could still take the commit back.
func (w *writer) whenDurable(publish func()) { w.durable = append(w.durable, publish) }

func (w *writer) publish() {
	for _, publish := range w.durable {
		publish()
	}
}

func (w *writer) reset() {
	_ = w.Close() // Closing a batch only frees memory.
	*w = writer{changes: emptied(w.changes), durable: emptied(w.durable)}
}

// emptied returns s with length 0. The elements are zeroed, so that they keep no values alive.
func emptied[T any](s []T) []T {
	clear(s)
	return s[:0]
}

// change is what a commit does to one key. An entry with the zero head stands for an absent key.
type change struct {
	before, after *entry
	// value is the key's new value. It may point into a call's buffer, and is valid only until the writer is sealed.
	value []byte
	// parsed, unless nil, has the entries of value in the secondary indexes that were defined when it arrived.
	parsed *parsedValue
	// entries is what the secondary indexes have made of the change, for the log of recent rows.
	entries []recent.Entries
	// terms is the same for the log of reports.
	terms []reporting.Entries
	// beforeStored, if not zero, is when the node stored the version before. That saves a drop the read of the record.
	beforeStored coord.Moment
	// stored, if not zero, is the record's moment of storing instead of the commit's. The field is set when only an
	// expired value is stripped, which must not make the record look new.
	stored coord.Moment
	// lowWater is the highest timestamp of a tombstone or expired version that the commit drops for the key, or 0.
	lowWater int64
	// applied is set if the commit writes a version of the key, even if the commit then drops that version.
	applied bool
	// logged is set if watchers must learn of the change.
	logged bool
	// undecodable is set if an index is built from a record that cannot be decoded. Then after has the zero head.
	undecodable bool
}

// existed reports whether the key had a record before the change.
func (ch *change) existed() bool { return ch.before.head.Exists() }

// exists reports whether the key has a record after the change.
func (ch *change) exists() bool { return ch.after.head.Exists() || ch.undecodable }

// storedAt returns the moment of storing that the record has after a commit.
func (ch *change) storedAt(w *writer) coord.Moment { return cmp.Or(ch.stored, w.now) }

// unlessFull returns an error, unless it only says that a commit which can wait has found the disk full.
func unlessFull(err error) error {
	if errors.Is(err, coord.ErrDiskFull) {
		return nil // The heartbeats and the metrics report a full disk.
	}
	return err
}
