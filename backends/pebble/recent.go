package pebble

import (
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/recent"
	"github.com/pairdb/coordinator/coord"
)

// recentRows has the log of package recent follow the records, and serves the checks of pages.
type recentRows struct {
	*recent.Log
	records *records
	changes []recent.Change // changes is a reusable buffer.
}

// apply logs the changes of a commit, before they are visible. The builds of indexes change no record.
func (r *recentRows) apply(w *writer, changes []change) {
	for i := range changes {
		if logged, matters := recentChange(&changes[i]); matters {
			r.changes = append(r.changes, logged)
		}
	}
	if len(r.changes) > 0 {
		r.Add(w.now.Clock, r.changes)
		r.changes = emptied(r.changes)
		w.whenDurable(r.Publish)
	}
}

// recentChange returns what the log keeps of a change, and reports whether a page can depend on that.
func recentChange(ch *change) (logged recent.Change, matters bool) {
	key := &ch.after.key
	if coord.IsInternalKey(key.Key) {
		return logged, false
	}
	// Only what is dead, or has moved to other nodes, is dropped. No claim could stop that for the sake of a page.
	if !ch.exists() && !ch.applied {
		return logged, false
	}

	before := &ch.before.head
	after := &ch.after.head
	report := coord.RowReport{Position: *key, Change: after.Change()}
	report.Touched = !ch.exists() || report.Change != before.Change() || after.Stripped != before.Stripped
	report.BrokeLock = before.Lock != nil && after.SkipsChange(before)
	if after.Stripped {
		report.Ended = after.Expires
	}
	if after.Lock != nil {
		report.LockedAt = after.Timestamp
	}
	logged = recent.Change{Report: report, Unlocked: before.Lock != nil, Indexes: ch.entries}
	return logged, report.Touched || before.Lock != nil || after.Lock != nil
}

func (r *recentRows) lose(w *writer, l *loss) {
	if !l.takesRecords() {
		return
	}
	at := w.now.Clock
	r.Clear(at)
	w.whenDurable(func() {
		r.Publish()
		r.records.committed.Store(int64(at)) // Otherwise pages would seem older than the loss, until a write.
	})
}

func (*recentRows) load(*pebble.DB, *writer) error { return nil }
func (*recentRows) save(*writer)                   {}

// noteQuiet completes a page whose walk has passed some rows. The walk's own time counts for the coordinator too.
func (n *Node) noteQuiet(b *listingPage, rows coord.Rows) {
	if b.walk.LookBack > 0 {
		b.page.Quiet = n.recent.Quiet(&rows, b.walk.LookBack+n.clock.now()-b.now)
	}
}

// check serves a coord.CheckRequest. It takes no scan slot, because writers may be waiting for its page.
func (n *Node) check(h coord.Header, req *coord.CheckRequest) (coord.CheckResponse, error) {
	if req.Since.Incarnation != n.clock.incarnation {
		return coord.CheckResponse{Forgotten: true}, nil
	}
	if req.Claim.Valid() {
		n.claims.ClaimKeys(req.Keyspace, req.Names(), req.Keys, req.Claim)
	}

	resp := n.recent.Check(&req.Rows, req.Since.Clock, time.Duration(n.records.committed.Load()))
	resp.At.Incarnation = n.clock.incarnation
	resp.Rest = n.claims.Rest(req.Keyspace, req.Names())
	return resp, n.recheck(h) // Under a newer ring, the changes may have gone to other nodes.
}
