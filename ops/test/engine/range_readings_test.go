package engine_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/mutant"
)

var readingScenarios = []scenario{
	{"a range is walked once, and needs no reads", nil, func(w *world) {
		w.Must(w.b.write("d/1", "a", moment))
		w.b.put("d/2", "")
		w.b.put("d/3", "a")
		time.Sleep(2*moment + w.a.Engine().Cluster.Clock.Lag())
		reads := w.a.count(func(c *coord.Call) bool { return strings.HasPrefix(c.Key, "d/") })
		expect(w, "the folder", fmt.Sprint(w.a.list(folder(everything))), "map[d/3:a]")
		expect(w, "reads", reads.calls.Load(), 0)
		expect(w, "scanned names", w.a.stats().ScannedNames, 3)
	}},
	{"a commit on a range takes as long as one with locks", nil, func(w *world) {
		took := func(req request) time.Duration {
			w.a.mustTransact(req) // The first one opens a record.
			time.Sleep(moment)
			began := w.Now()
			w.a.mustTransact(req)
			return w.Now() - began
		}
		w.Fill("d/", 10, "a")
		w.Must(w.b.write("y", "10", time.Hour)) // That takes locks too.
		write := func(values) values { return values{"x": "1"} }
		withKey := took(cluster.Transaction([]string{"y"}, []string{"x"}, write))
		withRange := took(cluster.OnRanges(values{"x": "1"}, nil, folder(everything)))
		expect(w, fmt.Sprint("the range's ", withRange, " are within ", withKey), withRange <= withKey+latency, true)
	}},
	{"a ticket that moves between two ranges is in one of them", finds(mutant.RangeUnchecked), func(w *world) {
		w.b.put("open/1", "ticket")
		move := once(func() { w.b.mustTransact(writing(values{"open/1": "", "done/1": "ticket"})) })
		w.a.beforeReport(func(req coord.ReportRequest) {
			if req.Ranges[0].Prefix == "open/" {
				time.Sleep(moment / 10) // The other range has its snapshot.
				move()
			}
		})
		found := w.a.list(cluster.Folder("open/", everything), cluster.Folder("done/", everything))
		expect(w, "tickets", fmt.Sprint(found), "map[done/1:ticket]")
	}},
	{"a lock that comes after the snapshot blocks the commit", finds(mutant.CheckMeetsNoLocks), func(w *world) {
		var second func() values
		rival := once(func() {
			req := afterCheck(cluster.OnRanges(values{"d/b": "booked"}, nil, cluster.Folder("unused/", 1)), func() {
				time.Sleep(4 * moment)
			})
			second = start(w, func() values { return w.b.mustTransact(req) })
			time.Sleep(moment)
		})
		w.a.beforeReport(func(req coord.ReportRequest) {
			if isCheck(req) {
				rival()
			}
		})
		w.a.mustTransact(booking("d/a"))
		second()
		w.expectValues(values{"d/a": "", "d/b": "booked"})
	}},
	{"a value that expires before the check is absent", finds(mutant.RangeKeepsEarlyTime), func(w *world) {
		w.Must(w.b.write("d/1", "a", moment))
		held := w.a.hold(on("x", coord.CallPrepare))
		seen := start(w, func() values {
			return w.a.mustTransact(cluster.OnRanges(values{"x": "1"}, nil, folder(everything)))
		})
		held.await()
		time.Sleep(2 * moment)
		held.lift()
		expect(w, "the folder", fmt.Sprint(seen()), "map[]")
	}},
	{"a value that needs a further walk is read during its commit", nil, func(w *world) {
		w.b.put("d/1", "old")
		w.b.get("d/1")
		w.a.beforeReport(func(req coord.ReportRequest) {
			if req.Walk != nil {
				req.Walk.ValueBytes = 0
			}
		})
		for _, n := range w.Nodes() {
			n.SlowDisk(moment) // A snapshot has the commit that is being synced, and the cache lacks it.
		}
		defer repeat(w, 1, func(int) error { return w.b.write("d/1", "new", 0) })()
		for range 10 {
			time.Sleep(3*moment + moment/7)
			expect(w, "the folder", fmt.Sprint(w.a.list(folder(everything))), "map[d/1:new]")
		}
	}},
	{"writes beyond the last key of a range delay nothing", nil, func(w *world) {
		w.Fill("d/", 3000, "a")
		var checks atomic.Int64
		w.a.beforeReport(func(req coord.ReportRequest) {
			if isCheck(req) {
				w.b.put(fmt.Sprint("d/z", checks.Add(1)), "a")
			}
		})
		expect(w, "keys", len(w.a.list(folder(2000))), 2000)
		expect(w, "at most one check on each node", checks.Load() <= int64(len(w.Nodes())), true)
	}},
}

func isCheck(req coord.ReportRequest) bool { return req.Since != coord.LogPosition{} }

// beforeReport calls an event before each request for a report.
func (t *tap) beforeReport(event func(coord.ReportRequest)) { t.onReport.Store(&event) }

// report lets each walk take tap.scanTime.
func (r tapped) report(ctx context.Context, h coord.Header, req coord.ReportRequest) (coord.Report, error) {
	if event := r.tap.onReport.Load(); event != nil {
		(*event)(req)
	}
	if req.Claim.Valid() {
		r.tap.claimingScans.Add(1)
	}

	report, err := coord.Ask(ctx, r.Replica, h, req)
	if errors.As(err, new(*coord.StaleRingError)) {
		r.tap.ignorant.Store(false)
	}
	if req.Walk != nil {
		walk := time.Duration(r.tap.scanTime.Load())
		time.Sleep(walk)
		report.Busy += walk
	}
	return report, err
}

// once returns a function whose first call runs an event, and whose other calls wait for that. Unlike with
// sync.OnceFunc, virtual time passes meanwhile.
func once(event func()) func() {
	var begun atomic.Bool
	done := make(chan struct{})
	return func() {
		if !begun.Swap(true) {
			event()
			close(done)
		}
		<-done
	}
}
