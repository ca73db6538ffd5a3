package pebble

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/gaps"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/backends/pebble/internal/secondary"
	"github.com/pairdb/coordinator/coord"
)

const (
	// maxViews and maxKeyspaceViews limit the kept views. Each delays erasure, and keeps replaced values on the disk.
	maxViews, maxKeyspaceViews = 4096, 512
	// idleView is how long a view is kept without a walk. A coordinator may be waiting for a tenant's rates.
	idleView = time.Minute
	// A view that has had no further walk may be unknown to its coordinator, which has given up on the first. After
	// unclaimedView, it makes room for others.
	unclaimedView = 2 * time.Second
)

// view is the snapshot on which the executor of a reading walks.
type view struct {
	snapshot *pebble.Snapshot
	keyspace string
	division *coord.Division
	// unchangedSince is a running time whose commits are all in the snapshot.
	unchangedSince time.Duration
	// The gaps are from before the snapshot. Later ones could hide its rows.
	nameGaps gaps.List
	index    *secondary.Instant // index is nil if the first walk was of names.

	// lost is set once the node has removed data that the snapshot would need.
	lost atomic.Bool

	// The lock of views guards these fields.
	id    uint64
	users int
	used  time.Time
	// claimed is set once a request has named the id.
	claimed bool
}

// views are the open snapshots of readings. They are safe for concurrent use.
type views struct {
	records *records

	mu         sync.Mutex
	all        map[*view]bool
	kept       map[uint64]*view
	byKeyspace map[string]int
	closed     bool
}

func newViews(records *records) *views {
	return &views{records: records, all: map[*view]bool{}, kept: map[uint64]*view{}, byKeyspace: map[string]int{}}
}

// open returns a view of the present, which the caller must release.
func (vs *views) open(keyspace string) *view {
	records := vs.records
	v := &view{keyspace: records.ids.string(keyspace), users: 1}
	v.unchangedSince = max(time.Duration(records.committed.Load()), records.clock.ranBefore)
	v.snapshot = records.db.NewSnapshot()

	vs.mu.Lock()
	defer vs.mu.Unlock()
	vs.all[v] = true
	return v
}

var errTooManyViews = fmt.Errorf("%w: too many long queries are running", coord.ErrReplicaRejected)

// keep lets a view outlast its request, and returns its id.
func (vs *views) keep(v *view) (uint64, error) {
	vs.mu.Lock()
	defer vs.mu.Unlock()
	if vs.closed {
		return 0, errClosed
	}
	if vs.isFull(v.keyspace) {
		vs.dropUnclaimed()
	}
	if vs.isFull(v.keyspace) {
		return 0, errTooManyViews
	}
	v.id = rand.Uint64() | 1 // No id comes again after a restart.
	v.users++
	vs.kept[v.id] = v
	vs.byKeyspace[v.keyspace]++
	return v.id, nil
}

// isFull reports whether no further view of a keyspace may be kept. The caller holds mu.
func (vs *views) isFull(keyspace string) bool {
	return len(vs.kept) >= maxViews || vs.byKeyspace[keyspace] >= maxKeyspaceViews
}

// dropUnclaimed makes room. The caller holds mu.
func (vs *views) dropUnclaimed() {
	longAgo := time.Now().Add(-unclaimedView)
	for _, v := range vs.kept {
		if !v.claimed && v.users == 1 && v.used.Before(longAgo) {
			vs.drop(v)
		}
	}
}

// use returns a kept view, which the caller must release, or nil.
func (vs *views) use(id uint64) *view {
	vs.mu.Lock()
	defer vs.mu.Unlock()
	v := vs.kept[id]
	if v != nil {
		v.users++
		v.claimed = true
	}
	return v
}

func (vs *views) release(v *view) {
	vs.mu.Lock()
	defer vs.mu.Unlock()
	v.used = time.Now()
	vs.leave(v)
}

// leave closes a view that has no other user. The caller holds mu.
func (vs *views) leave(v *view) {
	v.users--
	if v.users == 0 {
		delete(vs.all, v)
		_ = v.snapshot.Close() // It fails only for a second call.
	}
}

// end stops keeping a view, if it is kept.
func (vs *views) end(id uint64) {
	vs.mu.Lock()
	defer vs.mu.Unlock()
	if v := vs.kept[id]; v != nil {
		vs.drop(v)
	}
}

// drop stops keeping a view. The caller holds mu.
func (vs *views) drop(v *view) {
	delete(vs.kept, v.id)
	vs.byKeyspace[v.keyspace]--
	if vs.byKeyspace[v.keyspace] == 0 {
		delete(vs.byKeyspace, v.keyspace)
	}
	vs.leave(v)
}

// expire drops the views whose coordinators have not come back.
func (vs *views) expire(now time.Time) {
	vs.mu.Lock()
	defer vs.mu.Unlock()
	for _, v := range vs.kept {
		if v.users == 1 && now.Sub(v.used) > idleView {
			vs.drop(v)
		}
	}
}

// close voids all views, and keeps no further one.
func (vs *views) close() {
	vs.mu.Lock()
	vs.closed = true
	vs.mu.Unlock()
	vs.endAll()
}

// endAll voids all views.
func (vs *views) endAll() {
	vs.mu.Lock()
	defer vs.mu.Unlock()
	for v := range vs.all {
		v.lost.Store(true)
	}
	for _, v := range vs.kept {
		vs.drop(v)
	}
}

// lose voids all views, because Pebble cuts a damaged range out of its snapshots too.
func (vs *views) lose(*writer, *loss)         { vs.endAll() }
func (*views) apply(*writer, []change)        {}
func (*views) load(*pebble.DB, *writer) error { return nil }
func (*views) save(*writer)                   {}

// cachedIn fills in e from the cache, and reports whether that has the key's value in a view. The head may be that of
// a later ballot or lock.
//
// A commit that was under way when the view was opened may be in the snapshot, and not yet in the cache. That is
// harmless, because the report has both versions.
func (s *records) cachedIn(v *view, e *entry) bool {
	_, found := s.cache.get(e, headOnly)
	return found && e.head.Exists() && !e.head.Stripped && e.changedAt <= v.unchangedSince
}

// recordIn returns a key's record in a view, or the zero record.
func (s *records) recordIn(v *view, key *coord.Position, buffer *[]byte) (record, error) {
	*buffer = layout.AppendKey((*buffer)[:0], layout.Record, key)
	rec, err := s.get(v.snapshot, *buffer)
	if err != nil {
		return rec, readError(key.Token, key.Keyspace, err)
	}
	return rec, nil
}

// valueIn reads a key's value from the snapshot of a view.
func (s *records) valueIn(v *view, key *coord.Position, buffer *[]byte) ([]byte, error) {
	rec, err := s.recordIn(v, key, buffer)
	if err != nil || rec.loaded {
		return rec.value, err
	}
	value, err := s.longValue(v.snapshot, *buffer, rec.size)
	if err != nil {
		return nil, readError(key.Token, key.Keyspace, err)
	}
	return value, nil
}
