package pebble

import (
	"context"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/expiry"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
)

// expiryIndex lists the values by expiry time. Package expiry describes the entries.
type expiryIndex struct {
	*expiry.Index
	*sharedCursor
	// recount is called when a rebuild ends. Values may have expired meanwhile, which the tenants' sizes have missed.
	recount func(*writer)
}

func (x *expiryIndex) apply(w *writer, changes []change) {
	for i := range changes {
		before, after := changes[i].before, changes[i].after
		x.Update(w.Batch, &after.key, &before.head, &after.head, after.size)
	}
}

// lose keeps no entries of lost records, because they would later shrink tenants' sizes wrongly.
func (x *expiryIndex) lose(w *writer, l *loss) {
	staleEntries := l.takesRecords() && x.Last() >= 0
	if !staleEntries && !l.touches(layout.Expiry) {
		return
	}
	w.RemoveAll(layout.Expiry)
	if !l.total {
		x.restart(w)
	}
}

func (x *expiryIndex) advance(w *writer, next []byte) {
	x.sharedCursor.advance(w, next)
	if len(next) == 0 {
		x.recount(w)
	}
}

func (x *expiryIndex) load(db *pebble.DB, w *writer) (err error) {
	x.Index, err = expiry.Open(db)
	if err != nil {
		return err
	}
	return x.sharedCursor.load(db, w)
}

func (x *expiryIndex) namespace() byte { return layout.Expiry }

const countExpiredEvery = time.Second

// expirer does what follows from the passing of time: it tells watchers of expired values, and subtracts those from the
// keyspaces' sizes.
type expirer struct {
	records  *records
	expiries *expiryIndex
	tree     *hashTree
	changes  *changeLog
	tasks    tasks
	wall     func() time.Time
	key      []byte // key is a buffer for use in the critical section.
}

// work reports no errors. Pebble's event listener reports a damaged file, and the entries stay due on a full disk.
func (x *expirer) work(ctx context.Context) (rest time.Duration, err error) {
	x.reportExpired(ctx)
	x.countExpired(ctx)
	return countExpiredEvery, nil
}

// countExpired subtracts the values that have expired by now from the keyspace sizes that the hash tree keeps.
func (x *expirer) countExpired(ctx context.Context) {
	to := expiry.After(x.wall())
	if min(x.tree.Cutoff().At, to.At) > x.expiries.Last() {
		return // The index has no entry between the two times, even if the clock was set back.
	}

	step := func(*criticalSection) error { return x.tree.expireUpTo(to) }
	for x.tree.Cutoff() != to {
		if err := x.tasks.await(ctx, step); err != nil {
			return
		}
	}
}

// reportExpired adds the values whose expiry is due to the change logs, in commits between which writes can run.
func (x *expirer) reportExpired(ctx context.Context) {
	for {
		from, to := x.changes.reporter.Due(x.wall())
		if from.At > x.expiries.Last() || from.Compare(to) >= 0 {
			return // No entry is due.
		}

		var more bool
		err := x.tasks.await(ctx, func(cs *criticalSection) error {
			return cs.commit(note, func(w *writer) error {
				more = x.logExpiries(w, &cs.stall, from, to)
				return nil
			})
		})
		if err != nil || !more {
			return
		}
	}
}

// logExpiries logs the first entries of a range of the expiry index, and reports whether more are left.
func (x *expirer) logExpiries(w *writer, stall *stallDetector, from, to expiry.Position) (more bool) {
	if !x.changes.Watching() {
		from = to // There is no log to add to, so the whole range is skipped.
	}

	// If a record is damaged, the other replicas log its expiry.
	more, _ = x.expiries.Visit(&from, to, func(e expiry.Position) error {
		stall.progress()
		return x.logExpiry(w, e.Key)
	})
	w.whenDurable(func() { x.changes.reporter.Advance(from) })
	x.changes.finish(w)
	return more
}

// logExpiry logs the stored version of a key again, if clients watch the keyspace.
func (x *expirer) logExpiry(w *writer, key coord.Position) error {
	if coord.IsInternalKey(key.Key) || !x.changes.Watches(key.Keyspace) {
		return nil
	}
	current := entry{key: key}
	if !x.records.cache.lookUp(&current, headOnly) {
		if err := x.records.load(&current, &x.key, headOnly); err != nil {
			return err
		}
	}
	if current.head.Exists() {
		x.changes.Add(w.Batch, &key, &current.head)
	}
	return nil
}
