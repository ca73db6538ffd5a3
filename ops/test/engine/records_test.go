package engine_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/mutant"
)

// withRecords begins the names of the scenarios in which the storage nodes keep the idempotency records.
const withRecords = "records: "

var recordScenarios = []scenario{
	{withRecords + "of two writes that have reserved, one assigns", finds(mutant.PlainAssignment), func(w *world) {
		late := w.a.hold(onRequest(coord.CallPrepare))
		first := start(w, func() bool { return w.a.putOnce("x") })
		late.await()
		expect(w, "the second attempt is a duplicate", w.b.putOnce("x"), false)
		w.b.put("x", "later")
		late.lift()
		expect(w, "the first attempt is a duplicate", first(), true)
		w.expectValues(values{"x": "later"})
	}},
	{withRecords + "an assignment arrives after a release", nil, func(w *world) {
		late := w.b.hold(onRequest(coord.CallPrepare))
		first := start(w, func() error { return w.b.update(appendingWithRecord("x")) })
		late.await()
		limited := appendingWithRecord("x")
		limited.Update = func(coord.State, time.Time) (coord.Mutation, any) { return coord.Mutation{}, nil }
		limited.Encode = func(any) []byte { return nil }
		w.Must(w.a.update(limited))
		expect(w, "records after the release", w.receipts(), 0)
		late.lift()
		w.Must(first())
		w.Must(w.a.update(appendingWithRecord("x")))
		w.expectValues(values{"x": "10+"})
	}},
	{withRecords + "an assignment arrives after a retraction", nil, func(w *world) {
		late := w.b.hold(onRequest(coord.CallPrepare))
		first := start(w, func() error { return w.b.update(appendingWithRecord("x")) })
		late.await()
		lost := w.a.reject(on("x", coord.CallApply))
		w.expectFailure("the second attempt", w.a.update(appendingWithRecord("x")), coord.ErrNoQuorum, coord.InDoubt)
		lost.lift()
		var retracted atomic.Bool
		w.a.reject(func(c *coord.Call) bool {
			retracted.CompareAndSwap(false, onRequest(coord.CallApply)(c) && c.Version.Tombstone)
			return retracted.Load() && onRequest(coord.CallRead, coord.CallHead)(c)
		})
		w.expectFailure("the third attempt", w.a.update(appendingWithRecord("x")), coord.ErrIdempotencyUnavailable,
			coord.NotApplied)
		expect(w, "the record was retracted", retracted.Load(), true)
		w.a.heal()
		w.Must(w.a.update(appending("x"))) // The late version was chosen without this change, and must not take effect.
		late.lift()
		w.Must(first())
		w.Must(w.a.update(appendingWithRecord("x")))
		w.expectValues(values{"x": "10++"})
	}},
	{
		withRecords + "a retry is not rejected, whichever replica lacks the record", finds(mutant.ReserveAtOne),
		func(w *world) {
			for _, n := range w.Nodes() {
				w.a.Route(n).Set(cluster.Rejected)
				for i := range 8 {
					req := writeOnce(fmt.Sprint(n.ID, i))
					w.a.putOnce(req.Key)
					req.Rejection = errors.New("the quota is full")
					_, err := w.b.Engine().KV.Write(w.Context(), coord.Free{}, req)
					expect(w, "the error of the retry", err, nil)
				}
				w.a.Route(n).Set(cluster.Up)
				time.Sleep(2 * time.Second)
			}
		},
	},
	{withRecords + "listings omit them", finds(mutant.RecordsVisible), func(w *world) {
		w.a.putOnce("x")
		for _, after := range []*coord.Cursor{nil, {}} {
			page, err := w.b.Engine().Keys(w.Context(), coord.Free{}, coord.KeysRequest{
				Tenant: cluster.Tenant, Database: coord.AllDatabases, After: after, Limit: 10,
			})
			w.Must(err)
			expect(w, "the keys", fmt.Sprint(slices.Sorted(slices.Values(page.Keys))), "[x y]")
		}
	}},
	{withRecords + "watches omit them", finds(mutant.RecordsVisible), func(w *world) {
		w.a.putOnce("x")
		seen := map[string]bool{}
		ctx, cancel := context.WithTimeout(w.Context(), 3*time.Second)
		defer cancel()
		ended := start(w, func() error {
			return w.b.Engine().Watches.Watch(ctx, coord.Free{}, coord.WatchRequest{Tenant: cluster.Tenant},
				func(u coord.WatchUpdate) error {
					for _, k := range u.Keys {
						seen[k.Key] = true
					}
					return nil
				})
		})
		time.Sleep(time.Second)
		w.a.putOnce("z")
		w.Logf("the watch has ended: %v", ended())
		expect(w, "the keys", fmt.Sprint(slices.Sorted(maps.Keys(seen))), "[x y z]")
	}},
	{withRecords + "an export has them only on request", finds(mutant.RecordsVisible), func(w *world) {
		var backup *cluster.Backup
		for _, key := range []string{"x", "y"} {
			w.a.putOnce(key)
			var err error
			backup, err = cluster.TakeBackup(w.Context(), w.b.Engine(), backup)
			w.Must(err)
			expect(w, "the keys", fmt.Sprint(slices.Sorted(maps.Keys(backup.Versions))), "[x y]")
		}
	}},
	{withRecords + "a request in flight takes its steps during a shutdown", nil, func(w *world) {
		slow := w.a.delay(onRequest(coord.CallRead), 2*moment)
		ended := start(w, func() error { return w.a.update(appendingWithRecord("x")) })
		<-slow.hit
		w.a.Shutdown()
		w.Must(ended())
		w.b.put("x", "later") // The key now forgets the change, so only a completed record has the outcome.
		w.Must(w.b.update(appendingWithRecord("x")))
		w.expectValues(values{"x": "later"})
	}},
	{withRecords + "a write at any level needs a quorum for its record", nil, func(w *world) {
		w.a.reject(onRequest())
		req := writeOnce("x")
		for _, req.Level = range []coord.Level{coord.One, coord.Quorum, coord.All} {
			_, err := w.a.Engine().KV.Write(w.Context(), coord.Free{}, req)
			w.expectFailure(fmt.Sprint("the write at ", req.Level), err, coord.ErrNoQuorum, coord.NotApplied)
		}
		w.expectValues(values{"x": "10"})
	}},
	{withRecords + "a plain write finds a retry and a conflict without a read", nil, func(w *world) {
		w.a.reject(onRequest(coord.CallRead, coord.CallHead))
		expect(w, "the first attempt is a duplicate", w.a.putOnce("x"), false)
		expect(w, "the retry is a duplicate", w.a.putOnce("x"), true)
		other := writeOnce("x")
		other.Value = []byte("other")
		_, err := w.a.Engine().KV.Write(w.Context(), coord.Free{}, other)
		w.expectFailure("another value", err, coord.ErrIdempotencyConflict, coord.NotApplied)
	}},
	{withRecords + "full disks accept a delete, and the retry of an update", nil, func(w *world) {
		w.Must(w.a.update(appendingOnce("x")))
		w.a.putOnce("z")
		w.fill(0.5)
		w.Must(w.b.update(appendingOnce("x")))
		w.expectValues(values{"x": "10+"})
		// The retry of a plain write sends the version again, and must not claim that the write had no effect.
		_, err := w.b.Engine().KV.Write(w.Context(), coord.Free{}, writeOnce("z"))
		w.expectFailure("the retry of a plain write", err, coord.ErrNoQuorum, coord.InDoubt)
		_, err = w.a.Engine().KV.Write(w.Context(), coord.Free{}, coord.WriteRequest{
			Tenant: cluster.Tenant, Key: "y", Delete: true, IdempotencyKey: "delete",
		})
		w.Must(err)
	}},
	{withRecords + "no wrong clock ends a record or a receipt", nil, func(w *world) {
		// A coordinator that hears no majority of the nodes cannot correct its clock.
		w.b.Route(w.Node("n3")).Set(cluster.Rejected)
		w.b.Route(w.Node("n4")).Set(cluster.Rejected)
		time.Sleep(moment)
		for _, skew := range []time.Duration{2 * cluster.IdempotencyTTL, -2 * cluster.IdempotencyTTL} {
			w.b.SetSkew(skew)
			first, second := w.a, w.b
			if skew < 0 {
				first, second = w.b, w.a
			}
			for kind, send := range keyedRequests {
				w.Eventually("b reaches the replicas of a "+kind, func() error {
					key := fmt.Sprint("k", w.Rand.Uint64())
					if _, err := send(first, key); err != nil {
						return err
					}
					duplicate, err := send(second, key)
					expect(w, fmt.Sprint("the retry of a ", kind, " with the skew ", skew, " is a duplicate"),
						duplicate || err != nil, true)
					return err
				})
			}
		}
	}},
	{withRecords + "records and receipts end by the running time of the nodes", nil, func(w *world) {
		w.expectDuplicates("at first", false)
		for _, n := range w.Nodes() {
			n.Crash()
		}
		time.Sleep(2 * cluster.IdempotencyTTL)
		w.Heal()
		time.Sleep(cluster.IdempotencyTTL / 2)
		w.expectDuplicates("after an outage of all nodes", true)
		w.a.reject(func(c *coord.Call) bool { return c.Kind == coord.CallDrop })
		w.b.reject(func(c *coord.Call) bool { return c.Kind == coord.CallDrop })
		time.Sleep(cluster.IdempotencyTTL * 6 / 10)
		w.expectDuplicates("after the TTL, without garbage collection", false)
		w.a.heal()
		w.b.heal()
		time.Sleep(cluster.IdempotencyTTL + 10*time.Second)
		for _, n := range w.Nodes() {
			for _, item := range n.Contents() {
				expect(w, "a receipt or its tombstone is left",
					strings.HasPrefix(item.Position.Key, coord.ReceiptKey("")), false)
			}
		}
	}},
	{withRecords + "they are deleted while a node is down, but scripts are not", nil, func(w *world) {
		w.Must(w.a.update(appending(coord.ScriptsKey('0'))))
		w.expectDuplicates("at first", false)
		w.Node("n2").Crash()
		time.Sleep(cluster.IdempotencyTTL + 10*time.Second)
		w.Node("n2").Start()
		w.Converge()
		expect(w, "receipts", w.receipts(), 0)
		w.expectValues(values{coord.ScriptsKey('0'): "+"})
	}},
}

// keyedRequests send each kind of request with an idempotency key, and report whether the request was a duplicate.
var keyedRequests = map[string]func(s *side, key string) (bool, error){
	"write": func(s *side, key string) (bool, error) {
		result, err := s.Engine().KV.Write(s.w.Context(), coord.Free{}, writeOnce(key))
		return result.Duplicate, err
	},
	"conditional write": func(s *side, key string) (bool, error) {
		result, err := s.Engine().Writes.Update(s.w.Context(), coord.Free{}, appendingOnce(key))
		return result.Duplicate, err
	},
	"transaction": func(s *side, key string) (bool, error) {
		result, err := s.Engine().Transactions.Transact(s.w.Context(), coord.Free{},
			keyed(writing(values{key: "v"}), key))
		return result.Duplicate, err
	},
	"transaction that locks late": func(s *side, key string) (bool, error) {
		req := keyed(writing(values{key: "v"}), key)
		req.LockLate = true
		result, err := s.Engine().Transactions.Transact(s.w.Context(), coord.Free{}, req)
		return result.Duplicate, err
	},
}

// expectDuplicates sends one request of each kind through b, with the same idempotency keys at every call.
func (w *world) expectDuplicates(when string, want bool) {
	for kind, send := range keyedRequests {
		duplicate, err := send(w.b, kind)
		w.Must(err)
		expect(w, when+": the "+kind+" is a duplicate", duplicate, want)
	}
	time.Sleep(moment)
}

// receipts counts the copies of the receipts and records that end by age.
func (w *world) receipts() (n int) {
	for _, node := range w.Nodes() {
		for _, item := range node.Contents() {
			if coord.EndsByAge(item.Position.Key, &item.Head) {
				n++
			}
		}
	}
	return n
}

// onRequest is like on, for the idempotency record of any request.
func onRequest(kinds ...coord.CallKind) match {
	return func(c *coord.Call) bool {
		return strings.Contains(c.Key, coord.RequestPrefix) && on(c.Key, kinds...)(c)
	}
}

func writeOnce(key string) coord.WriteRequest {
	return coord.WriteRequest{Tenant: cluster.Tenant, Key: key, Value: []byte("once"), IdempotencyKey: "once"}
}

func (s *side) putOnce(key string) (duplicate bool) {
	result, err := s.Engine().KV.Write(s.w.Context(), coord.Free{}, writeOnce(key))
	expect(s.w, "the error of a write of "+key, err, nil)
	return result.Duplicate
}

func appendingOnce(key string) coord.UpdateRequest {
	req := appending(key)
	req.IdempotencyKey = "once"
	req.Encode = func(response any) []byte { return []byte(response.(string)) }
	req.Decode = func(b []byte) (any, error) { return string(b), nil }
	return req
}

// appendingWithRecord claims to be too large for a transaction, and so stores its version in its record first.
func appendingWithRecord(key string) coord.UpdateRequest {
	req := appendingOnce(key)
	req.Cost = coord.MaxValueBytes
	return req
}
