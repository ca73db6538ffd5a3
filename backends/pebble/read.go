package pebble

import (
	"cmp"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/backends/pebble/internal/claims"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/backends/pebble/internal/snapshot"
	"github.com/pairdb/coordinator/coord"
)

// maxReaders is how many queued reads may use the database at once.
const maxReaders = 32

// readerPool serves the reads of single keys. Those that need the database wait for a reader. Each takes one call at a
// time, so no call waits behind a slow read while another reader is free. The pool grows when all are busy.
type readerPool struct {
	records   *records
	snapshots *snapshot.Table
	content   diskLock
	epoch     *epochState
	promises  *multiKeyPromises
	claims    *claims.Table

	queue    *queue
	running  *sync.WaitGroup
	inFlight inFlight // inFlight has one slot for each reader.
	started  atomic.Int64
	idle     atomic.Int64
}

// start starts the first reader.
func (p *readerPool) start() {
	p.inFlight.set(make([]*coord.Call, maxReaders))
	p.grow()
}

// grow starts a reader, unless the pool is at its limit.
func (p *readerPool) grow() {
	slot := p.started.Add(1) - 1
	if slot < maxReaders {
		p.idle.Add(1)
		r := &reader{readerPool: p, slot: int(slot)}
		p.running.Go(r.run)
	}
}

// reader is one goroutine of a readerPool.
type reader struct {
	*readerPool
	slot int
	key  []byte // key is a reusable buffer.
}

// read finishes a read from the cache, or queues the read for the readers.
func (p *readerPool) read(call *coord.Call) {
	if layout.CheckKey(call.Keyspace, call.Key) != nil || expired(call, time.Now()) {
		p.queue.submit(call) // A reader rejects the call.
		return
	}

	e := entry{key: coord.Position{Token: call.Token, Keyspace: call.Keyspace, Key: call.Key}}
	cached := p.records.cache.lookUp(&e, valueLimitOf(call))
	if !cached {
		p.queue.submit(call) // The caller's goroutine must not wait for the disk.
		return
	}
	p.finish(call, &e, nil)
}

// headOnly is the limit on the value's size for a call that needs only the version's metadata.
const headOnly = -1

// valueLimitOf returns the size up to which a call needs the value.
func valueLimitOf(call *coord.Call) int {
	switch call.Kind {
	case coord.CallRead:
		return cmp.Or(call.MaxValue, maxValueBytes)
	case coord.CallPrepare, coord.CallPrepareKeys:
		return coord.ShortValueBytes // A round gets longer values only once it has its promise (see roundValues).
	}
	return headOnly
}

// run serves queued reads until the queue is closed.
func (r *reader) run() {
	var calls []*coord.Call
	for {
		calls = r.queue.take(emptied(calls), 1, r.queue.maxBytes)
		if len(calls) == 0 {
			return
		}

		idle := r.idle.Add(-1)
		if idle == 0 {
			r.grow()
		}
		r.serve(calls[0])
		r.idle.Add(1)
	}
}

// serve finishes one call.
func (r *reader) serve(call *coord.Call) {
	if expired(call, time.Now()) {
		call.Finish(errLate)
		return
	}

	// Once the call is in flight, its deadline or the node's failure may finish it, so its fields are copied first.
	e := entry{key: r.records.keyOf(call, 0)}
	valueLimit := valueLimitOf(call)
	id := call.Snapshot
	r.inFlight.put(r.slot, call)

	r.content.RLock()
	defer r.content.RUnlock()
	err := r.load(&e, id, valueLimit)
	call = r.inFlight.take(r.slot)
	if call != nil {
		r.finish(call, &e, err)
	}
}

// load fills in e from a snapshot, or with the current version if id is 0. The error is fit for coord.Call.Err.
func (r *reader) load(e *entry, id coord.SnapshotID, valueLimit int) error {
	err := layout.CheckKey(e.key.Keyspace, e.key.Key)
	if err != nil {
		return fmt.Errorf("%w: %w", coord.ErrReplicaRejected, err)
	}

	if id != 0 {
		err = r.records.loadFromSnapshot(r.snapshots, id, e, valueLimit)
	} else {
		err = r.records.load(e, &r.key, valueLimit)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", coord.ErrReplicaUnavailable, err)
	}
	return nil
}

// finish completes a read, or fails the read if the node's epoch has risen above the call's epoch meanwhile.
func (p *readerPool) finish(call *coord.Call, e *entry, err error) {
	// Epochs, promises and claims are about the present, and do not apply to a snapshot.
	current := call.Snapshot == 0
	if err == nil && current {
		err = p.epoch.check(call.Epoch)
	}
	if err != nil {
		call.Finish(err)
		return
	}

	call.Held = coord.Version{Head: e.head, Value: e.value}
	call.Omitted = call.Kind == coord.CallRead && !e.loaded
	if current {
		r := p.promises.report(&e.key, &call.Held.Head)
		call.Promise = r.state
		call.Promised = r.promised
		call.LowWaterMark = r.lowWaterMark
		call.Undecided = r.undecided
		call.OldestPriority = p.claims.Meet(&e.key, call.Priority, call.Hold)
	}
	call.Finish(nil)
}
