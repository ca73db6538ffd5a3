package engine_test

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
)

var queueScenarios = []scenario{
	{"the queue is bounded", nil, func(w *world) {
		const bound = 4096
		release := block(w)
		replies := w.a.submit(w.Context(), slices.Repeat([]request{transfer()}, bound)...)
		expect(w, "waiting transactions", w.a.stats().Queued, bound)
		_, err := w.a.transact(transfer())
		w.expectFailure("one more", err, coord.ErrOverloaded, coord.NotApplied)
		release()
		for i, r := range replies() {
			w.expectX(fmt.Sprint(10-i), r)
		}
	}},
	{"a transaction that would wait beyond its deadline is rejected at once", nil, func(w *world) {
		w.a.delay(anyCall, moment)
		w.a.submit(w.Context(), transfer(), afterCheck(keyed(transfer(), "next batch"), func() {
			_, err := w.a.transact(within(moment, transfer()))
			w.expectFailure("the transfer", err, coord.ErrContention, coord.NotApplied)
			expect(w, fmt.Sprintf("%q is a rejection", err), strings.Contains(fmt.Sprint(err), "would have to wait"),
				true)
			expect(w, fmt.Sprintf("%q names a key", err), strings.Contains(fmt.Sprint(err), `the key "`), true)
		}))()
	}},
	{"many transactions on different keys share commits", nil, func(w *world) {
		const count = 300
		var reqs []request
		for key, value := range numbered(count, "v") {
			reqs = append(reqs, writing(values{key: value}))
		}
		w.a.submit(w.Context(), reqs...)()
		expect(w, "committed transactions", w.a.stats().Committed, count)
		expect(w, "they took at most 10 commits", w.a.stats().Commits <= 10, true)
	}},
	{"a coordinator that stops finishes its queue, and keeps nothing", nil, func(w *world) {
		unknown := transfer()
		unknown.Tenant = "unknown"
		release := block(w)
		manager := w.a.Engine().Locks
		replies := w.a.submit(w.Context(), transfer(), transfer(), within(time.Millisecond, transfer()),
			unknown, unknown)
		drained := start(w, func() error { return manager.Drain(w.Context()) })
		time.Sleep(moment)
		_, err := w.a.transact(transfer())
		w.expectFailure("a new transaction", err, coord.ErrShuttingDown, coord.NotApplied)
		release()
		w.Must(drained())
		w.a.reject(anyCall)
		w.expectX("10 9", replies()[:2]...)
		w.expectValues(values{"x": "8", "y": "12"})
		expect(w, "reads that have met a lock", w.b.stats().Waits, 0)
		expect(w, "waiting transactions", w.a.stats().Queued, 0)
		// An empty queue shows only in the coordinator's memory.
		expect(w, "queues", reflect.ValueOf(manager).Elem().FieldByName("queues").FieldByName("byKeyspace").Len(), 0)
	}},
	{"no client of three coordinators starves", nil, func(w *world) {
		const clients, each = 30, 3
		sides := []*side{w.a, w.b, {w: w, Coordinator: w.AddCoordinator(nil)}}
		stop := repeat(w, clients, func(i int) error {
			_, err := sides[i%2].transact(within(time.Second, transfer()))
			return err
		})
		for range each {
			sides[2].mustTransact(within(time.Second, transfer()))
		}
		stop()
		committed := int(w.a.stats().Committed+w.b.stats().Committed) + each
		w.expectValues(values{"x": fmt.Sprint(10 - committed), "y": fmt.Sprint(10 + committed)})
	}},
}
