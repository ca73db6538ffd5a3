package pebble

import (
	"bytes"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/panics"
)

// maxReportedBytes limits the long values in the reports of one batch. A prepare is small, so the limits of the queue
// would allow a gigabyte of them.
const maxReportedBytes = 16 << 20

// roundValues adds the values above inlineBytes to the reports of a batch's multi-key promises. Such values are never
// cached, so they are read side by side, and only for the rounds that have got their promise.
//
// A report stays without its value if that exceeds maxReportedBytes, or cannot be read. Unless another replica has sent
// the value, a transaction then takes locks, and a recovery fetches it.
type roundValues struct {
	unread []unreadValue
	bytes  int
}

// unreadValue is a report that waits for the value of a committed version.
type unreadValue struct {
	of     *entry
	report *coord.KeyReport
}

// add gives a report the long value of a key, at once or at the next call of read.
func (v *roundValues) add(w *writer, state keyState, report *coord.KeyReport) {
	if v.bytes+state.current.size > maxReportedBytes {
		return
	}
	v.bytes += state.current.size

	if state.staged {
		report.Held.Value = bytes.Clone(w.changes[state.change].value) // The original belongs to an earlier call.
		report.Valued = true
		return
	}
	v.unread = append(v.unread, unreadValue{state.current, report})
}

// read completes the reports, and resets v. It must run in the batch's critical section, before its commit, while the
// database still has exactly the versions that the reports name.
func (v *roundValues) read(db pebble.Reader, stall *stallDetector) {
	if len(v.unread) > 0 {
		readValues(db, v.unread, stall)
	}
	*v = roundValues{unread: emptied(v.unread)}
}

// readValues takes no place in records.longReads, where all writes would wait behind the readers of the largest values.
func readValues(db pebble.Reader, unread []unreadValue, stall *stallDetector) {
	var taken atomic.Int64
	work := func() {
		var key []byte
		for i := taken.Add(1); int(i) <= len(unread); i = taken.Add(1) {
			stall.progress()
			u := unread[i-1]
			key = layout.AppendKey(key[:0], layout.Record, &u.of.key)
			if value, err := readLongValue(db, key, u.of.size); err == nil {
				u.report.Held.Value = value
				u.report.Valued = true
			}
		}
	}

	var workers panics.Group
	defer workers.Wait()
	for range min(len(unread), maxLongReads) - 1 {
		workers.Go(work)
	}
	work()
}
