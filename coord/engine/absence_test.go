package engine_test

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// observe reads a key, and returns a function that reports whether the observation
// still holds. An update and a read must agree on that.
func observe(t *testing.T, e *engine.Coordinator, key string) (holds func() bool) {
	t.Helper()
	read := func() coord.State {
		r, err := e.Locks.Read(t.Context(), coord.Free{}, coord.ReadRequest{Tenant: cluster.Tenant, Key: key})
		if err != nil && !errors.Is(err, coord.ErrKeyNotFound) {
			t.Fatal(err)
		}
		return r.State(err == nil)
	}
	first := read()
	seen := first.Observe()
	return func() bool {
		t.Helper()
		r, err := e.Writes.Update(t.Context(), coord.Free{}, coord.UpdateRequest{Tenant: cluster.Tenant, Key: key,
			Update: func(found coord.State, _ time.Time) (coord.Mutation, any) {
				return coord.Mutation{}, seen.Holds(&found)
			}})
		if err != nil {
			t.Fatal(err)
		}
		if found := read(); seen.Holds(&found) != r.Response {
			t.Errorf("%s: the observation holds for an update: %v, but not so for a read", key, r.Response)
		}
		return r.Response.(bool)
	}
}

func putFor(t *testing.T, e *engine.Coordinator, key string, ttl time.Duration) {
	t.Helper()
	_, err := e.KV.Write(t.Context(), coord.Free{}, coord.WriteRequest{
		Tenant: cluster.Tenant, Key: key, Value: []byte("v"), TTL: ttl, Level: coord.All,
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestKV_ObservationsNoticeChanges(t *testing.T) {
	run(t, func(t *testing.T) {
		e := start(newCluster(t, 3), nil)
		steps := map[string]func(key string){
			"nothing": func(string) {},
			"deleted": func(key string) { changeIf(t, e, key, "v"); remove(t, e, key, coord.Quorum) },
			"expired": func(key string) { putFor(t, e, key, time.Second); time.Sleep(time.Second) },
		}
		for before, prepare := range steps {
			for after, change := range steps {
				key := before + ", then " + after
				prepare(key)
				holds := observe(t, e, key)
				change(key)
				if got := holds(); got != (after == "nothing") {
					t.Errorf("%s: the observation holds: %t", key, got)
				}
			}
		}
		putFor(t, e, "live", time.Second)
		holds := observe(t, e, "live")
		time.Sleep(time.Second)
		if holds() {
			t.Error("the observation of a value holds after its expiry")
		}
	})
}

func TestKV_ObservationsOutlastMaintenance(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		const grace = 10 * time.Minute
		e := start(c, func(o *engine.Options) {
			o.HintLifetime = time.Minute
			o.IdempotencyTTL = time.Minute
			o.TombstoneGrace = grace
		})
		collected := func(key string) bool {
			for _, n := range c.Nodes() {
				if h := n.Head(key); h.Exists() {
					return false
				}
			}
			return true
		}
		await := func(what string, done func() bool) {
			for began := time.Now(); !done(); time.Sleep(5 * time.Second) {
				if time.Since(began) > 2*grace {
					t.Fatalf("not within %v: %s", 2*grace, what)
				}
			}
		}

		hidden := observe(t, e, "hidden")
		put(t, e, "hidden", "v", coord.All)
		remove(t, e, "hidden", coord.All)
		remove(t, e, "old", coord.All)

		putFor(t, e, "stripped", time.Second)
		time.Sleep(time.Second)
		stripped := observe(t, e, "stripped")
		await("the value is stripped", func() bool { return c.Nodes()[0].Head("stripped").Stripped })
		if !stripped() {
			t.Error("stripping an expired value counts as a change")
		}

		time.Sleep(grace - 2*time.Minute)
		if collected("old") {
			t.Fatal("the tombstone is collected before it is observed")
		}
		old := observe(t, e, "old")
		await("the tombstones are collected", func() bool { return collected("old") && collected("hidden") })
		if !old() {
			t.Error("collecting the observed tombstone counts as a change")
		}
		if hidden() {
			t.Error("a change is missed because its tombstone was collected")
		}
	})
}

func wantAbsent(t *testing.T, e *engine.Coordinator, key string, level coord.Level) {
	t.Helper()
	if value, err := get(t, e, key, level); !errors.Is(err, coord.ErrKeyNotFound) {
		t.Errorf("read %s at %s: %q, %v, want it absent", key, level, value, err)
	}
}

func TestKV_ExpiredValuesNeedNoPaxos(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		e := start(c, nil)
		putFor(t, e, "k", time.Minute)
		// The nodes promise later ballots, for this key and another, and forget them.
		observe(t, e, "k")()
		for range 5 {
			changeIf(t, e, "other", "v")
			time.Sleep(15 * time.Second)
		}
		prepares := cluster.CountPrepares(c.Nodes()...)
		wantAbsent(t, e, "k", coord.All)
		if n := prepares.Load(); n != 0 {
			t.Errorf("the read has sent %d prepares", n)
		}
	})
}

type finishedCalls chan *coord.Call

func (f finishedCalls) Done(call *coord.Call) { f <- call }

func TestKV_AbandonedExtensionNeverReturns(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		e := start(c, nil)
		tenant, err := e.Tenants.Tenant(t.Context(), cluster.Tenant)
		if err != nil {
			t.Fatal(err)
		}
		putFor(t, e, "k", time.Second)

		// A coordinator gets all promises, sends its proposal to one node, and dies.
		holder := c.Nodes()[2]
		held := holder.Head("k")
		next := coord.Version{
			Head:  coord.Head{Timestamp: held.Timestamp + 1, Writer: coord.Writer{ID: "dead", Incarnation: 1}},
			Value: []byte("v"),
		}
		next.History = held.Changed(next.Ballot(), 0)
		send := func(n *cluster.Node, kind coord.CallKind) {
			done := make(finishedCalls, 1)
			n.Store().Do(&coord.Call{
				Kind: kind, Intent: coord.IntentPropose, Keyspace: tenant.Keyspace, Key: "k",
				Token:   plainToken(tenant.ID, "k"),
				Version: next, Deadline: time.Now().Add(time.Second), Caller: done,
			})
			if call := <-done; call.Err != nil {
				t.Fatal(call.Err)
			}
		}
		for _, n := range c.Nodes() {
			send(n, coord.CallPrepare)
		}
		send(holder, coord.CallApply)
		holder.Crash()

		time.Sleep(2 * time.Second)
		var readers sync.WaitGroup
		for range 200 {
			readers.Go(func() { wantAbsent(t, e, "k", coord.Quorum) })
		}
		readers.Wait()
		holder.Start()
		time.Sleep(5 * time.Second)
		wantAbsent(t, e, "k", coord.All)

		prepares := cluster.CountPrepares(c.Nodes()...)
		wantAbsent(t, e, "k", coord.All)
		if n := prepares.Load(); n != 0 {
			t.Errorf("a read of the settled value has sent %d prepares", n)
		}
	})
}

func TestKV_OnlyLongValuesAreMissingInUpdates(t *testing.T) {
	run(t, func(t *testing.T) {
		e := start(newCluster(t, 3), nil)
		for _, size := range []int{0, 1, coord.ShortValueBytes, coord.ShortValueBytes + 1} {
			key := fmt.Sprint(size)
			put(t, e, key, string(make([]byte, size)), coord.All)
			r, err := e.Writes.Update(t.Context(), coord.Free{},
				coord.UpdateRequest{Tenant: cluster.Tenant, Key: key,
					Update: func(found coord.State, _ time.Time) (coord.Mutation, any) {
						return coord.Mutation{}, found.Value
					}})
			value, _ := r.Response.([]byte)
			short := size <= coord.ShortValueBytes
			if err != nil || short != (value != nil) || (short && len(value) != size) {
				t.Errorf("%d bytes: the function gets %d, nil: %t, error %v", size, len(value), value == nil, err)
			}
		}
	})
}
