package journal

import (
	"strings"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// maxExports limits the keyspaces whose exports are remembered, which include those of deleted tenants.
const maxExports = 1 << 16

// exports knows the newest snapshot in which each keyspace was read from its start to its end.
type exports struct {
	mu         sync.Mutex
	byKeyspace map[string]*export
}

// export is the state of one keyspace. A snapshot is identified by its time, which is positive.
type export struct {
	finished time.Duration   // finished is the newest snapshot that was read to the end, or 0.
	current  time.Duration   // current is the newest snapshot whose first page was read.
	through  *coord.Position // through is how far current was read without a hole, or nil at the start and the end.
}

// advance records that a snapshot was read from the position after up to next. nil stands for the start or the end.
func (x *exports) advance(keyspace string, snapshot time.Duration, after, next *coord.Position) {
	x.mu.Lock()
	defer x.mu.Unlock()
	e := x.byKeyspace[keyspace]
	if e == nil {
		if len(x.byKeyspace) == maxExports {
			clear(x.byKeyspace)
		}
		e = new(export)
		x.byKeyspace[strings.Clone(keyspace)] = e
	}
	if after == nil && snapshot > e.current {
		e.current = snapshot
		e.through = nil
	}

	// A hole arises if other nodes have served some pages without this one.
	hole := after != nil && (e.through == nil || after.Compare(*e.through) > 0)
	if hole || snapshot != e.current {
		return
	}
	if next == nil {
		e.finished = snapshot
		e.through = nil
	} else if e.through == nil || next.Compare(*e.through) > 0 {
		e.through = new(*next) // next may point into a page, which must not stay in memory.
	}
}

// lastFinished returns the newest snapshot in which a keyspace was read completely, or 0.
func (x *exports) lastFinished(keyspace string) time.Duration {
	x.mu.Lock()
	defer x.mu.Unlock()
	if e := x.byKeyspace[keyspace]; e != nil {
		return e.finished
	}
	return 0
}

// NoteBase records that a backup builds on the snapshot of a moment. A keyspace without a change or a lock since its
// last export had no lock in that snapshot either, and so counts as exported in it. Otherwise the last export of a
// skipped tenant would become older than the journal, and the tenant's next write would cause a scan of all its keys.
func (j *Journal) NoteBase(base coord.Moment) {
	if base.Incarnation != j.incarnation {
		return
	}
	j.exports.mu.Lock()
	defer j.exports.mu.Unlock()
	for keyspace, e := range j.exports.byKeyspace {
		if e.finished != 0 && j.keyspaces.unchangedSince(keyspace, e.finished) {
			e.finished = max(e.finished, base.Clock)
		}
	}
}
