package engine_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/mutant"
)

const everything = 1000

func folder(limit int) *coord.RangeAccess { return cluster.Folder("d/", limit) }

func deleting(r *coord.RangeAccess) *coord.RangeAccess {
	r.Deletes = true
	return r
}

func (s *side) list(ranges ...*coord.RangeAccess) values {
	return s.mustTransact(cluster.OnRanges(nil, nil, ranges...))
}

// booking writes a key into the folder if the folder is empty.
func booking(key string) coord.TransactionRequest {
	return cluster.OnRanges(values{key: "booked"}, func(found values) bool { return len(found) > 0 }, folder(1))
}

var rangeScenarios = slices.Concat(anyRangeScenarios, withReadings(spanScenarios), readingScenarios,
	withScans(spanScenarios), withScans(scanScenarios))

// withScans returns some scenarios in a cluster that has not finished its upgrade, and so compares scans of its ranges.
func withScans(scenarios []scenario) []scenario {
	scenarios = slices.Clone(scenarios)
	for i := range scenarios {
		scenarios[i].name += beforeUpgrade
	}
	return scenarios
}

// withReadings returns some scenarios without their bugs, which are planted in package rangescan.
func withReadings(scenarios []scenario) []scenario {
	scenarios = slices.Clone(scenarios)
	for i := range scenarios {
		scenarios[i].finds = nil
	}
	return scenarios
}

var spanScenarios = []scenario{
	{"a scan finds what one node has missed", finds(mutant.ScansFew, mutant.LongestPage), func(w *world) {
		w.b.Route(w.Node("n1")).Set(cluster.Rejected)
		for i := range 8 {
			w.b.put(fmt.Sprint("d/", i), "")
		}
		w.b.put("d/9", "a")
		w.a.short.Store(true)
		expect(w, "the first key", fmt.Sprint(w.a.list(folder(1))), "map[d/9:a]")
	}},
	{"a scan notices a new ring", finds(mutant.ScansOldRing, mutant.HeaderNotRead), func(w *world) {
		w.a.list(folder(1))
		time.Sleep(3 * time.Second)
		w.a.Metadata.Set(cluster.Rejected)
		w.a.ignorant.Store(true)
		coordinators := w.Coordinators
		w.Coordinators = coordinators[1:]
		w.Await(w.Add(w.NewNode()))
		w.Coordinators = coordinators
		w.b.Route(w.Node("n1")).Set(cluster.Rejected)
		w.a.Route(w.Node("n2")).Set(cluster.Rejected)
		unseen := "" // Of the old members, only n2 has this key, if the ring permits that.
		for i := range 100 {
			unseen = fmt.Sprint("d/", i)
			w.b.put(unseen, "a")
			if w.Node("n3").Head(unseen).Timestamp == 0 && w.Node("n4").Head(unseen).Timestamp == 0 {
				break
			}
		}
		expect(w, "keys that only new replicas show", len(w.a.list(cluster.Folder(unseen, 1))), 1)
	}},
	{"a listed write lasts", finds(mutant.TrustsMinority), func(w *world) { listMinority(w, "new") }},
	{"a listed deletion lasts", finds(mutant.TrustsTombstone), func(w *world) { listMinority(w, "") }},
	{"a listed expiry lasts", finds(mutant.TrustsExpired), func(w *world) {
		w.Must(w.b.write("d/1", "a", time.Second))
		holder := onMinority(w, func() error { return w.b.update(appending("d/1")) })
		holder.SetReach(cluster.Rejected)
		time.Sleep(time.Second)
		time.Sleep(w.a.Engine().Cluster.Clock.Lag()) // A recent expiry is settled in any case.
		listed := w.a.list(folder(1))
		holder.SetReach(cluster.Up)
		found, _ := w.a.read("d/1", coord.All, time.Second)
		expect(w, "the value after the listing", string(found.Value), listed["d/1"])
	}},
	{
		"a scan waits for the lock of an absent key", finds(mutant.SkipsLockedAbsent, mutant.LockIsPlaceholder),
		func(w *world) {
			var second func() values
			w.a.mustTransact(afterCheck(booking("d/a"), func() {
				second = start(w, func() values { return w.b.mustTransact(booking("d/b")) })
				time.Sleep(moment)
			}))
			second()
			w.expectValues(values{"d/a": "booked", "d/b": ""})
		},
	},
}

var scanScenarios = []scenario{
	{"dead keys and short values need no reads", nil, func(w *world) {
		w.Must(w.b.write("d/1", "a", moment))
		w.b.put("d/2", "")
		w.b.put("d/3", "a")
		time.Sleep(2*moment + w.a.Engine().Cluster.Clock.Lag())
		reads := w.a.count(func(c *coord.Call) bool { return strings.HasPrefix(c.Key, "d/") })
		w.a.list(folder(everything))
		expect(w, "reads", reads.calls.Load(), 0)
		expect(w, "scanned names", w.a.stats().ScannedNames, 2*3)
	}},
	{"the check notices a new key", finds(mutant.ChecksKnownKeys), func(w *world) {
		betweenScans(w, everything, func() { w.b.put("d/2", "b") })
	}},
	{
		"the check notices a key that came and went", finds(mutant.SkipsDead, mutant.DeletionIsPlaceholder),
		func(w *world) {
			betweenScans(w, everything, func() { w.b.put("d/1", "") })
		},
	},
	{"the check notices a longer span", finds(mutant.AnyReach), func(w *world) {
		w.Must(w.b.write("d/0", "ends", moment/2))
		betweenScans(w, 1, func() { w.b.put("d/1", "b") })
	}},
	{"a late scan does not count", finds(mutant.ScansLate), func(w *world) {
		betweenScans(w, everything, func() {
			w.b.put("d/1", "")
			w.Until("the deletion is collected", func() bool {
				return !slices.ContainsFunc(w.Nodes(), func(n *cluster.Node) bool { return n.Head("d/1").Tombstone })
			})
		})
	}},
}

var anyRangeScenarios = []scenario{
	{"a scan ends the transaction of a dead coordinator", nil, func(w *world) {
		w.dieAfterCommit(booking("d/a"))
		expect(w, "the folder", fmt.Sprint(w.b.list(folder(everything))), "map[d/a:booked]")
	}},
	{"one of 64 bookings succeeds", nil, func(w *world) {
		var all sync.WaitGroup
		for i := range 64 {
			all.Go(func() { []*side{w.a, w.b}[i%2].mustTransact(booking(fmt.Sprint("d/", i))) })
		}
		all.Wait()
		expect(w, "bookings", len(w.a.list(folder(everything))), 1)
	}},
	{"a function reads beyond the span", finds(mutant.ShortSpan), func(w *world) {
		w.Fill("d/", 9, "a")
		expect(w, "keys that were deleted or read", len(w.a.list(deleting(folder(5)), folder(1))), 6)
	}},
	{"the version of a range shows a deletion", finds(mutant.NewestVersion), func(w *world) {
		version := func() string {
			req := cluster.OnRanges(nil, nil, folder(everything))
			req.Run = func(view coord.ReadView) (map[string]coord.Mutation, any, error) {
				return nil, values{"": coord.RangeVersion(slices.Collect(view.Scan(req.Ranges[0])))}, nil
			}
			return w.a.mustTransact(req)[""]
		}
		w.b.put("d/1", "a")
		w.b.put("d/2", "a")
		before := version()
		w.b.put("d/3", "")
		expect(w, "the version beside a new tombstone", version(), before)
		w.b.put("d/1", "")
		expect(w, "the version has stayed", version() == before, false)
	}},
	{"a range delete checks again", finds(mutant.DeletesUnchecked), func(w *world) {
		w.b.put("d/1", "a")
		held := w.a.hold(on("d/1", coord.CallPrepare))
		deleted := start(w, func() values { return w.a.list(deleting(folder(1))) })
		held.await()
		w.b.put("d/0", "first")
		w.b.put("d/1", "b")
		held.lift()
		expect(w, "the deleted key", fmt.Sprint(deleted()), "map[d/0:first]")
		w.expectValues(values{"d/0": "", "d/1": "b"})
	}},
	{"keys that have left a range stop counting", nil, func(w *world) {
		keys := w.Fill("d/k", coord.MaxTransactionKeys, "a")
		held := w.a.hold(on(keys[0], coord.CallPrepare))
		deleted := start(w, func() values { return w.a.list(deleting(folder(len(keys)))) })
		held.await()
		w.b.put("d/0", "first")
		held.lift()
		expect(w, "the new key", deleted()["d/0"], "first")
		expect(w, "keys that are left", len(w.b.list(folder(everything))), 1)
	}},
	{"a whole tenant is read and written beside eight writers", nil, func(w *world) {
		var done atomic.Bool
		defer done.Store(true)
		for i := range 8 {
			w.running.Go(func() {
				for n := 0; !done.Load(); n++ {
					if key := fmt.Sprint("d/", i, n%4); i < 6 {
						w.b.put(key, "a")
					} else {
						w.b.mustTransact(writing(values{key: "a"}))
					}
				}
			})
		}
		for range 3 {
			time.Sleep(moment / 5)
			req := cluster.OnRanges(values{"x": "1"}, nil, cluster.Folder("", everything))
			req.IdempotencyKey = fmt.Sprint(w.Now())
			w.a.mustTransact(req)
		}
	}},
	{"a silent node costs a scan one trip", nil, func(w *world) {
		w.Fill("d/", 10, "a")
		w.a.Route(w.Node("n1")).Set(cluster.Silent)
		began := w.Now()
		expect(w, "keys", len(w.a.list(folder(everything))), 10)
		expect(w, "the scan was quick", w.Now()-began < moment, true)
	}},
	{"a write fails after its lease has passed on", finds(mutant.TrustsToken), func(w *world) {
		token := w.b.lease(coord.AcquireLease("first", "", time.Minute))
		held := w.a.hold(on("x"))
		written := start(w, func() values { return w.a.mustTransact(fenced(token)) })
		held.await()
		w.b.lease(coord.ReleaseLease(token))
		w.b.lease(coord.AcquireLease("second", "", time.Minute))
		w.b.put("x", "second")
		held.lift()
		written()
		w.expectValues(values{"x": "second"})
	}},
	{"renewals do not starve a write", finds(mutant.RenewalIsChange), func(w *world) {
		renew := coord.AcquireLease("first", "", time.Minute)
		token := w.b.lease(renew)
		var done atomic.Bool
		defer done.Store(true)
		w.running.Go(func() {
			for ; !done.Load(); time.Sleep(moment / 5) {
				w.b.lease(renew)
			}
		})
		w.a.delay(on(coord.LeaseKey("job")), moment)
		w.a.mustTransact(fenced(token))
		w.expectValues(values{"x": "first"})
	}},
}

// lease changes the lease "job", and returns the token if the change begins a lease.
func (s *side) lease(update coord.UpdateFunc) int64 {
	req := coord.UpdateRequest{Tenant: cluster.Tenant, Key: "job", Lease: true, Update: update}
	result, err := s.Engine().Writes.Update(s.w.Context(), coord.Free{}, req)
	expect(s.w, "the error of the lease", err, nil)
	return result.Change.Timestamp
}

// fenced writes x if the lease "job" has a token.
func fenced(token int64) coord.TransactionRequest {
	req := writing(values{"x": "first"})
	write := req.Run
	req.Leases = []string{"job"}
	req.Run = func(view coord.ReadView) (map[string]coord.Mutation, any, error) {
		if view.Token("job") != token {
			return nil, nil, nil
		}
		return write(view)
	}
	return req
}

// onMinority lets b's change of d/1 reach only one replica, and returns that replica.
func onMinority(w *world, change func() error) *cluster.Node {
	time.Sleep(moment)
	var applies atomic.Int64
	w.b.reject(func(c *coord.Call) bool {
		return c.Key == "d/1" && (applies.Load() > 0 || (c.Kind == coord.CallApply && applies.Add(1) > 1))
	})
	_ = change()
	time.Sleep(moment)
	return slices.MaxFunc(w.Nodes(), func(m, n *cluster.Node) int {
		return new(m.Head("d/1")).Compare(new(n.Head("d/1")))
	})
}

// listMinority lists a key whose write has reached one replica, and then reads the key without that replica.
func listMinority(w *world, value string) {
	w.b.put("d/1", "old")
	holder := onMinority(w, func() error { return w.b.write("d/1", value, 0) })
	listed := w.a.list(folder(1))
	holder.SetReach(cluster.Rejected)
	expect(w, "the value after the listing", w.a.get("d/1"), listed["d/1"])
}

// betweenScans lets a transaction read y twice between its two scans of the folder. While y has the value that was
// read, the folder has only d/1. The function change runs after y has changed again.
func betweenScans(w *world, limit int, change func()) {
	gates := map[string]chan struct{}{"d/": make(chan struct{}), "y": make(chan struct{})}
	w.a.gates.Store(&gates)
	scan := func(prefix string) {
		for range w.Nodes() {
			gates[prefix] <- struct{}{}
		}
		time.Sleep(moment)
	}
	seen := start(w, func() values {
		found, _ := w.a.transact(cluster.OnRanges(nil, nil, folder(limit), cluster.Folder("y", 1)))
		return found
	})
	scan("d/")
	w.b.put("d/1", "a")
	w.b.put("y", "meanwhile")
	scan("y")
	scan("y")
	w.b.put("y", "later")
	change()
	close(gates["d/"])
	close(gates["y"])
	if found := seen(); found["y"] == "meanwhile" {
		expect(w, "the snapshot", fmt.Sprint(found), "map[d/1:a y:meanwhile]")
	}
}

// Ask repeats the last response about the catalog while only a scan may tell the coordinator of a change.
func (r tapped) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	switch req := req.(type) {
	case coord.ClaimRangeRequest:
		r.tap.claimingScans.Add(1)
	case coord.ReportRequest:
		return r.report(ctx, h, req)
	case coord.CatalogSummaryRequest:
		if last, ok := r.tap.catalogs.Load(r.Replica); ok && r.tap.ignorant.Load() {
			response := last.(coord.CatalogResponse)
			return coord.CatalogSummary{
				UUID: response.UUID, TopologyID: response.TopologyID, Checksum: response.Checksum,
			}, nil
		}
		s, err := coord.Ask(ctx, r.Replica, h, req)
		r.tap.catalogs.Store(r.Replica,
			coord.CatalogResponse{UUID: s.UUID, TopologyID: s.TopologyID, Checksum: s.Checksum})
		return s, err
	case coord.CatalogRequest:
		if last, ok := r.tap.catalogs.Load(r.Replica); ok && r.tap.ignorant.Load() {
			return last.(coord.CatalogResponse), nil
		}
		response, err := coord.Ask(ctx, r.Replica, h, req)
		r.tap.catalogs.Store(r.Replica, response)
		return response, err
	}
	return cluster.AroundListings(ctx, r.Replica, h, req, r.list)
}

// list waits at the gate of the request's prefix, if the prefix has one.
func (r tapped) list(
	ctx context.Context, req coord.ListRequest, send cluster.ListFunc,
) (coord.ScanPage, error) {
	if gates := r.tap.gates.Load(); gates != nil && (*gates)[req.Prefix] != nil {
		select {
		case <-(*gates)[req.Prefix]:
		case <-ctx.Done():
		}
	}
	if req.Order == coord.ByName && r.tap.short.Load() {
		req.Limit = 1
	}
	if req.Order == coord.ByName {
		time.Sleep(time.Duration(r.tap.scanTime.Load()))
	}
	page, err := send(ctx, req)
	if req.Order == coord.ByName && errors.As(err, new(*coord.StaleRingError)) {
		r.tap.ignorant.Store(false)
	}
	return page, err
}
