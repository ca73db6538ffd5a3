package engine_test

import (
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// With locks, the receipt is written before the unlock stores the version that a write returns.
func TestWrite_VersionsOfCommitsWithLocks(t *testing.T) {
	t.Parallel()
	for _, s := range lockedVersionScenarios {
		s.run(t, s.name, withLocksOnThreeNodes)
	}
}

func TestWrite_LocksReportTheStoredVersionUntilTheUpgradeIsFinished(t *testing.T) {
	t.Parallel()
	cluster.Run(t, cluster.Config{BeforeUpgrade: true, AlwaysLock: true, Stamps: true}, func(c *cluster.Cluster) {
		versions := make(chan coord.ChangeID, 2)
		req := writing(values{"x": "1"})
		req.Applied = func(_ string, version coord.ChangeID, _ coord.Clock) { versions <- version }
		_, err := c.Engine().Transactions.Transact(c.Context(), coord.Free{}, req)
		c.Must(err)

		c.Engine().Writes.StartUpdate(c.Context(), coord.Free{}, stampedAppend("y"),
			func(result coord.UpdateResult, _ error) { versions <- result.Change })
		reported := map[coord.ChangeID]bool{<-versions: true, <-versions: true}
		for _, key := range []string{"x", "y"} {
			read := coord.ReadRequest{Tenant: cluster.Tenant, Key: key}
			found, err := c.Engine().Locks.Read(c.Context(), coord.Free{}, read)
			if err != nil || !reported[found.Change] {
				c.Errorf("%s has the version %v and the error %v, want one of %v", key, found.Change, err, reported)
			}
		}
	})
}

var lockedVersionScenarios = []scenario{
	{withStamps + "a retry gets the first version and vector clock", nil, func(w *world) {
		for _, id := range []string{"creates", "replaces"} {
			req := w.newAppend("k")
			req.IdempotencyKey = id
			first := w.a.mustChange(req)
			retry := w.b.mustChange(req)
			expect(w, "the version", retry.Change, first.Change)
			expect(w, "the vector clock", retry.Clock.String(), first.Clock.String())
		}
	}},
	{withStamps + "a retry gets the first version after later writes", nil, func(w *world) {
		req := w.newAppend("x")
		first := w.a.mustChange(req)
		w.expectValues(values{"x": "10+"})
		expect(w, "the version of the key", w.versionOfX(), first.Change)

		w.Must(w.b.update(rewriting("x")))
		expect(w, "the version after an update", w.b.mustChange(req).Change, first.Change)
		w.b.put("x", "10+")
		retry := w.b.mustChange(req)
		expect(w, "the version after a put", retry.Change, first.Change)
		expect(w, "the vector clock", retry.Clock.String(), first.Clock.String())
	}},
	{withStamps + "another coordinator's unlock stores the version and the vector clock", nil, func(w *world) {
		req := w.newAppend("x")
		update := req.Update
		req.Update = func(found coord.State, now time.Time) (coord.Mutation, any) {
			w.a.hold(on("x", coord.CallPrepare))
			return update(found, now)
		}
		first := w.a.mustChange(req)
		found, err := w.b.read("x", coord.Quorum, time.Minute)
		w.Must(err)
		expect(w, "the version", found.Change, first.Change)
		expect(w, "the vector clock", found.Clock.String(), first.Clock.String())
		w.a.heal()
	}},
	{"a retry with the caller's own key gets the first version under a unique index", nil, func(w *world) {
		w.declare()
		req := appending("user/1")
		req.Update = func(coord.State, time.Time) (coord.Mutation, any) {
			return coord.Mutation{Kind: coord.MutationSet, Value: []byte(named(1))}, nil
		}
		req.IdempotencyKey = "once"
		req.Encode = func(any) []byte { return []byte{} }
		req.Decode = func([]byte) (any, error) { return nil, nil }
		first := w.a.mustChange(req)
		w.Must(w.b.writeUser(putting("user/1", 2)))
		expect(w, "the version", w.b.mustChange(req).Change, first.Change)
	}},
	{withStamps + "a retry does not get the version of a later write in its commit", nil, func(w *world) {
		var requests []coord.UpdateRequest
		var results []func() coord.UpdateResult
		for _, id := range []string{"1", "2", "3", "4"} {
			req := w.newAppend("x")
			req.IdempotencyKey = id
			requests = append(requests, req)
			results = append(results, start(w, func() coord.UpdateResult { return w.a.mustChange(req) }))
		}
		for _, result := range results {
			result()
		}
		expect(w, "the writes share commits", w.a.stats().Commits < 4, true)

		current := 0
		for _, req := range requests {
			if w.b.mustChange(req).Change == w.versionOfX() {
				current++
			}
		}
		expect(w, "the retries with the key's version", current, 1)
	}},
}

// rewriting is a conditional operation that stores the key's value again.
func rewriting(key string) coord.UpdateRequest {
	req := appending(key)
	req.Update = func(found coord.State, _ time.Time) (coord.Mutation, any) {
		return coord.Mutation{Kind: coord.MutationSet, Value: found.Value}, nil
	}
	return req
}
