package engine_test

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/idempotency"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/mutant"
)

func TestResponse_Scenarios(t *testing.T) {
	t.Parallel()
	for _, s := range responseScenarios {
		for _, p := range []path{inOneRound, withLocksOnThreeNodes} {
			s.run(t, s.name+", "+string(p), p)
		}
	}
}

// keyedWriteOf sends one kind of write with the idempotency key "once".
type keyedWriteOf func(s *side, key string, level coord.Level) (coord.UpdateResult, error)

func putAt(s *side, key string, level coord.Level) (coord.UpdateResult, error) {
	req := writeOnce(key)
	req.Level = level
	r, err := s.send(req)
	return coord.UpdateResult{
		Clock: r.Clock, Change: r.Change, Level: r.Level, Replicas: r.Replicas, Duplicate: r.Duplicate,
	}, err
}

func appendAt(s *side, key string, level coord.Level) (coord.UpdateResult, error) {
	req := appendingOnce(key)
	req.Level = level
	return s.Engine().Writes.Update(s.w.Context(), coord.Free{}, req)
}

// keyedWrites are the kinds of writes that have an entry, each with a key of its own.
var keyedWrites = []struct {
	key  string
	send keyedWriteOf
}{{"put", putAt}, {"update", appendAt}}

// expectRepetition checks that a retry has got the first response.
func (w *world) expectRepetition(what string, first, retry coord.UpdateResult, err error) {
	first.Duplicate = true
	if err != nil || !reflect.DeepEqual(first, retry) {
		w.Errorf("%s: the retry returns %+v, %v; want %+v", what, retry, err, first)
	}
}

// writeAndReplace sends a write through a, and waits for its entry. Then it overwrites the key.
func (w *world) writeAndReplace(send keyedWriteOf, key string, level coord.Level) coord.UpdateResult {
	first, err := send(w.a, key, level)
	w.Must(err)
	expect(w, key+" is a duplicate", first.Duplicate, false)
	time.Sleep(moment)
	w.a.put(key, "later")
	return first
}

var responseScenarios = []scenario{
	{"a retry gets the first response from the store alone, at each level", nil, func(w *world) {
		for _, level := range []coord.Level{coord.One, coord.Quorum, coord.All} {
			for _, kind := range keyedWrites {
				key := fmt.Sprint(kind.key, level)
				first := w.writeAndReplace(kind.send, key, level)
				calls := w.b.count(anyCall)
				retry, err := kind.send(w.b, key, level)
				calls.lift()
				w.expectRepetition(key, first, retry, err)
				expect(w, key+": the calls to the nodes", calls.calls.Load(), 0)
				w.expectValues(values{key: "later"})
			}
		}
	}},
	{"a retry gets the first response without the store", nil, func(w *world) {
		for _, reach := range []cluster.Reach{cluster.Rejected, cluster.Silent} {
			w.b.Idempotency.Set(reach)
			for _, level := range []coord.Level{coord.Quorum, coord.All} {
				for _, kind := range keyedWrites {
					key := fmt.Sprint(kind.key, level, reach)
					first := w.writeAndReplace(kind.send, key, level)
					retry, err := kind.send(w.b, key, level)
					w.expectRepetition(key, first, retry, err)
					w.expectValues(values{key: "later"})
				}
			}
		}
	}},
	{"a silent store delays one write, and is used again when it responds", nil, func(w *world) {
		first := w.writeAndReplace(putAt, "x", coord.Quorum)
		w.b.Idempotency.Set(cluster.Silent)
		for _, limit := range []time.Duration{2 * moment, moment / 2} {
			began := time.Now()
			_, err := putAt(w.b, "x", coord.Quorum)
			w.Must(err)
			expect(w, fmt.Sprint("the write took less than ", limit), time.Since(began) < limit, true)
		}

		w.b.Idempotency.Set(cluster.Up)
		time.Sleep(2 * time.Second)
		w.b.reject(anyCall)
		retry, err := putAt(w.b, "x", coord.Quorum)
		w.expectRepetition("with the store", first, retry, err)
	}},
	{"a store that is too slow delays no further write", nil, func(w *world) {
		w.b.Idempotency.SetRoundTrip(200 * time.Millisecond)
		_, err := putAt(w.b, "x", coord.Quorum)
		w.Must(err)
		for i := range 20 {
			time.Sleep(130 * time.Millisecond)
			began := time.Now()
			_, err := putAt(w.b, fmt.Sprint("key", i), coord.Quorum)
			w.Must(err)
			expect(w, "the write has waited for the store", time.Since(began) >= moment/2, false)
		}
	}},
	{"the level one needs the store, but no quorum", nil, func(w *world) {
		w.b.Idempotency.Set(cluster.Rejected)
		_, err := putAt(w.b, "x", coord.One)
		w.expectFailure("without the store", err, coord.ErrIdempotencyUnavailable, coord.NotApplied)
		w.expectValues(values{"x": "10"})

		w.Node("n2").Crash()
		w.Node("n3").Crash()
		first, err := putAt(w.a, "x", coord.One)
		w.Must(err)
		retry, err := putAt(w.a, "x", coord.One)
		w.expectRepetition("with one replica", first, retry, err)
	}},
	{"a retry at a higher level sends the first version", nil, func(w *world) {
		first := w.writeAndReplace(putAt, "x", coord.One)
		for _, first.Level = range []coord.Level{coord.Quorum, coord.All} {
			first.Replicas++
			retry, err := putAt(w.b, "x", first.Level)
			w.expectRepetition(fmt.Sprint("at ", first.Level), first, retry, err)
		}
		w.expectValues(values{"x": "later"})
	}},
	{"an entry of a lower level does not stand for all replicas", nil, func(w *world) {
		w.Node("n3").Crash()
		for _, kind := range keyedWrites {
			w.writeAndReplace(kind.send, kind.key, coord.Quorum)
			_, err := kind.send(w.b, kind.key, coord.All)
			expect(w, kind.key+" at all fails", errors.Is(err, coord.ErrNoQuorum), true)
		}
	}},
	{"a put and an update refuse each other's idempotency key", nil, func(w *world) {
		for _, reach := range []cluster.Reach{cluster.Up, cluster.Rejected} {
			w.b.Idempotency.Set(reach)
			for i, kind := range keyedWrites {
				key := fmt.Sprint(kind.key, reach)
				w.writeAndReplace(kind.send, key, coord.Quorum)
				_, err := keyedWrites[1-i].send(w.b, key, coord.Quorum)
				w.expectFailure("after "+key, err, coord.ErrIdempotencyConflict, coord.NotApplied)
				w.expectValues(values{key: "later"})
			}
		}
	}},
	{"a put meets the record of an update that has committed, and then died", nil, func(w *world) {
		w.a.Idempotency.Set(cluster.Rejected)
		req := appendingOnce("x")
		update := req.Update
		req.Update = func(found coord.State, now time.Time) (coord.Mutation, any) {
			w.a.reject(func(c *coord.Call) bool { return !onRecord(c) && c.Kind != coord.CallAcceptKeys })
			return update(found, now)
		}
		w.Must(w.a.update(req))
		w.a.reject(anyCall)

		_, err := putAt(w.b, "x", coord.Quorum)
		w.expectFailure("the put", err, coord.ErrIdempotencyConflict, coord.NotApplied)
		w.expectValues(values{"x": "10+"})
	}},
	{"of 64 copies, one is the original", nil, func(w *world) {
		for _, kind := range keyedWrites {
			var results [64]coord.UpdateResult
			var errs [64]error
			var copies sync.WaitGroup
			for i := range results {
				through := []*side{w.a, w.b}[i%2]
				copies.Go(func() { results[i], errs[i] = kind.send(through, kind.key, coord.Quorum) })
			}
			copies.Wait()

			originals := 0
			for i, result := range results {
				if !result.Duplicate {
					originals++
					result.Duplicate = true
				}
				w.expectRepetition(kind.key, results[0], result, errs[i])
			}
			expect(w, "the originals of the "+kind.key, originals, 1)
		}
		w.expectValues(values{"put": "once", "update": "+"})
	}},
	{"no write of a busy key ends unknown", nil, func(w *world) {
		const workers, rounds = 18, 8
		sides := []*side{w.a, w.b, {w: w, Coordinator: w.AddCoordinator(nil)}}
		var running sync.WaitGroup
		for worker := range workers {
			running.Go(func() {
				s := sides[worker%len(sides)]
				for round := range rounds {
					for _, key := range []string{"counter", "mixed"} {
						req := appendingOnce(key)
						req.IdempotencyKey = fmt.Sprint(worker, "/", round)
						expect(w, "the error of an update", s.update(req), nil)
					}
					s.mustSend(coord.WriteRequest{
						Tenant: cluster.Tenant, Key: "mixed", IdempotencyKey: fmt.Sprint("put ", worker, "/", round),
					})
				}
			})
		}
		running.Wait()
		w.expectValues(values{"counter": strings.Repeat("+", workers*rounds)})
	}},
	{"a failed condition is repeated with its version, and a refusal by a limit is not", nil, func(w *world) {
		var isFull atomic.Bool
		isFull.Store(true)
		req := appendingOnce("x")
		req.Update = func(found coord.State, _ time.Time) (coord.Mutation, any) {
			return coord.Mutation{}, fmt.Sprint(isFull.Load(), " ", string(found.Value))
		}
		req.Encode = func(response any) []byte {
			if text := response.(string); !strings.HasPrefix(text, "true") {
				return []byte(text)
			}
			return nil
		}
		expect(w, "the refusal", w.a.mustChange(req).Response, "true 10")
		time.Sleep(moment)
		isFull.Store(false)

		first := w.a.mustChange(req)
		expect(w, "the response with room", first.Response, "false 10")
		first.Unchanged = false
		time.Sleep(moment)
		w.a.put("x", "later")
		for _, reach := range []cluster.Reach{cluster.Up, cluster.Rejected} {
			w.b.Idempotency.Set(reach)
			w.expectRepetition(fmt.Sprint("the store is ", reach), first, w.b.mustChange(req), nil)
		}
	}},
	{"a write that has failed leaves no entry", finds(mutant.StoresBeforeCommit), func(w *world) {
		w.a.reject(on("x", coord.CallApply))
		_, err := putAt(w.a, "x", coord.Quorum)
		w.expectFailure("the first attempt", err, coord.ErrNoQuorum, coord.InDoubt)
		time.Sleep(moment)
		_, err = putAt(w.b, "x", coord.Quorum)
		w.Must(err)
		w.expectValues(values{"x": "once"})
	}},
	{"an entry does not acknowledge a write that was undone", finds(mutant.EntryIgnoresUndo), func(w *world) {
		for _, kind := range keyedWrites {
			written := w.writeAndReplace(kind.send, kind.key, coord.Quorum).Change.Timestamp
			undone := coord.StateChange{Undone: &coord.UndonePeriod{From: written, To: written}}
			_, err := w.b.Engine().Tenants.SetTenant(w.Context(), cluster.Tenant,
				coord.SettingsChange{StateChange: undone})
			w.Must(err)
			_, err = kind.send(w.b, kind.key, coord.Quorum)
			w.expectFailure(kind.key, err, coord.ErrUndone, coord.NotApplied)
		}
	}},
	{"the entry of another cluster does not count", finds(mutant.NoClusterInName), func(w *world) {
		w.writeAndReplace(putAt, "x", coord.Quorum)
		entry := w.entry(w.Topology().Cluster, "x")
		entry.Name = w.entry("another cluster", "y").Name
		w.Must(w.Responses.Put(w.Context(), []coord.ResponseEntry{entry}))
		_, err := putAt(w.b, "y", coord.Quorum)
		w.Must(err)
		w.expectValues(values{"y": "once"})
	}},
	{"an entry does not acknowledge a write that the nodes lost", finds(mutant.EntryOutlivesNodes), func(w *world) {
		w.loseWrites(func() {})
	}},
	{"an entry that outlives its record or is damaged does not count", nil, func(w *world) {
		w.writeAndReplace(putAt, "x", coord.Quorum)
		entry := w.entry(w.Topology().Cluster, "x")
		for _, entry.Value = range [][]byte{entry.Value, bytes.Repeat([]byte{1}, 50)} {
			time.Sleep(cluster.IdempotencyTTL + time.Second)
			w.Must(w.Responses.Put(w.Context(), []coord.ResponseEntry{entry}))
			w.writeAndReplace(putAt, "x", coord.Quorum)
		}
	}},
	{"records beside a store count towards no quota", nil, func(w *world) {
		for _, kind := range keyedWrites {
			w.writeAndReplace(kind.send, kind.key, coord.All)
		}
		records := 0
		for _, item := range w.Node("n1").Contents() {
			if coord.EndsByAge(item.Position.Key, &item.Head) {
				records++
				expect(w, "the type of a record", item.Head.Type, coord.TypeString)
			}
		}
		expect(w, "records", records, 2)
	}},
}

// loseWrites sends each kind of write, sets all nodes back to before that, and checks that the retries take effect.
func (w *world) loseWrites(meanwhile func()) {
	ids := []string{"n1", "n2", "n3"}
	snapshots := map[string]cluster.Snapshot{}
	for _, id := range ids {
		snapshots[id] = w.Node(id).Snapshot()
	}
	time.Sleep(5 * time.Second)
	for _, kind := range keyedWrites {
		w.writeAndReplace(kind.send, kind.key, coord.Quorum)
	}
	meanwhile()
	for _, id := range ids {
		w.Node(id).Revert(snapshots[id])
	}
	time.Sleep(5 * time.Second)
	_, err := w.b.Engine().Members.AcceptOlder(w.Context(), ids)
	w.Must(err)

	for _, kind := range keyedWrites {
		_, err := kind.send(w.b, kind.key, coord.Quorum)
		w.Must(err)
	}
	w.expectValues(values{"put": "once", "update": "+"})
}

// entry returns what the store has for the request "once" on a key, in a cluster with an id.
func (w *world) entry(clusterID, key string) coord.ResponseEntry {
	tenant, err := w.a.Engine().Tenants.Resolve(w.Context(), cluster.Tenant)
	w.Must(err)
	request := coord.IdempotentRequest{Tenant: tenant.Keyspace, Key: key, IdempotencyKey: "once"}
	name := idempotency.EntryName(clusterID, &request)
	found, err := w.Responses.Get(w.Context(), []string{name})
	w.Must(err)
	return coord.ResponseEntry{Name: name, Value: found[0]}
}
