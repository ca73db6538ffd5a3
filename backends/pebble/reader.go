package pebble

import (
	"cmp"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
)

// readBatch is how many reads a reader takes at a time.
const readBatch = 64

// reader serves reads that need the database.
type reader struct {
	node     *Node
	inFlight inFlight
	calls    []*coord.Call
	key      []byte // key is a reusable buffer.
}

// read finishes a read from the cache, or queues the read for the readers.
func (n *Node) read(call *coord.Call) {
	e := entry{key: coord.Position{Token: call.Token, Keyspace: call.Keyspace, Key: call.Key}}
	if layout.CheckKey(call.Keyspace, call.Key) != nil || expired(call, time.Now()) || !n.records.cache.lookUp(&e, wantedBytes(call)) {
		n.calls.reads.submit(call)
		return
	}
	n.finishRead(call, &e, nil)
}

// headOnly is the wanted size of a call that needs no value.
const headOnly = -1

// wantedBytes returns the size up to which a call needs the value.
func wantedBytes(call *coord.Call) int {
	switch call.Kind {
	case coord.CallRead:
		return cmp.Or(call.MaxValue, maxValueBytes)
	case coord.CallPrepare:
		return coord.ShortValueBytes
	}
	return headOnly
}

func (r *reader) run() {
	q := r.node.calls.reads
	for {
		r.calls = q.take(r.calls[:0], readBatch, q.maxBytes)
		if len(r.calls) == 0 {
			return
		}
		r.inFlight.set(r.calls)
		now := time.Now()
		r.node.content.RLock()
		for i := range r.calls {
			r.read(i, now)
		}
		r.node.content.RUnlock()
		r.inFlight.set(nil)
	}
}

func (r *reader) read(i int, now time.Time) {
	r.inFlight.mu.Lock()
	call := r.inFlight.calls[i]
	if call == nil {
		r.inFlight.mu.Unlock()
		return
	}
	// After the unlock, another goroutine may finish the call, so the needed fields are copied first.
	key, wanted, late := r.node.records.keyOf(call), wantedBytes(call), expired(call, now)
	r.inFlight.mu.Unlock()
	e := entry{key: key}
	err := layout.CheckKey(key.Keyspace, key.Key)
	switch {
	case late:
		err = errLate
	case err != nil:
		err = fmt.Errorf("%w: %w", coord.ErrReplicaRejected, err)
	default:
		if err = r.node.records.load(&e, &r.key, wanted); err != nil {
			err = fmt.Errorf("%w: %w", coord.ErrReplicaUnavailable, err)
		}
	}
	if call := r.inFlight.take(i); call != nil {
		r.node.finishRead(call, &e, err)
	}
}

// finishRead completes a read, unless the node has reached a higher epoch meanwhile.
func (n *Node) finishRead(call *coord.Call, e *entry, err error) {
	if err == nil {
		err = n.epoch.check(call.Epoch)
	}
	if err == nil {
		call.Held, call.Omitted = coord.Version{Head: e.head, Value: e.value}, call.Kind == coord.CallRead && !e.known
		call.LowWaterMark, call.Undecided = n.promises.Report(&e.key, &call.Held.Head, n.lowWaterMarks.of(call.Token))
		call.OldestPriority = n.claims.Meet(&e.key, call.Priority, call.Hold)
	}
	call.Finish(err)
}
