package engine_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// overwriting returns a transaction that changes keys without looking at their values. If peeks is set, it has only
// said so, and responds with those values.
func overwriting(changes values, peeks bool) request {
	req := request{Tenant: cluster.Tenant, Writes: slices.Collect(maps.Keys(changes))}
	req.HeadSuffices = func(string) bool { return true }
	req.Run = func(view coord.ReadView) (map[string]coord.Mutation, any, error) {
		read := view.Head
		if peeks {
			read = view.Get
		}
		found := values{}
		mutations := map[string]coord.Mutation{}
		for key, value := range changes {
			state, _ := read(key)
			found[key] = fmt.Sprintf("%d of %d bytes", len(state.Value), state.Len())
			mutations[key] = coord.Mutation{Kind: coord.MutationSet, Value: []byte(value)}
		}
		return mutations, found, nil
	}
	return req
}

// countBallots returns a function that gives the number of ballots with which recoveries have begun since.
func (t *tap) countBallots() (count func() int) {
	var mu sync.Mutex
	ballots := map[coord.Ballot]bool{}
	t.add(ofRecovery, func(_ *rule, call *coord.Call, send func()) {
		mu.Lock()
		ballots[call.Version.Ballot()] = true
		mu.Unlock()
		send()
	})
	return func() int {
		mu.Lock()
		defer mu.Unlock()
		return len(ballots)
	}
}

// dieWithPromises crashes a after two nodes have promised its transaction, and returns those nodes.
func (w *world) dieWithPromises(req request) (holders []*cluster.Node) {
	time.Sleep(moment) // Earlier writes reach their last replica.
	w.a.Route(w.Node("n3")).Set(cluster.Rejected)
	w.a.reject(func(c *coord.Call) bool { return c.Kind != coord.CallPrepareKeys || ofRecovery(c) })
	ctx, cancel := context.WithTimeout(w.Context(), time.Second)
	defer cancel()
	done := w.a.submit(ctx, req)
	w.Until("the promises are made", func() bool { return w.promises() == 2 })
	w.a.Crash()
	done()
	return []*cluster.Node{w.Node("n1"), w.Node("n2")}
}

// writeAll starts a write of each key through b, and returns a function that waits for all to succeed.
func (w *world) writeAll(changes values) (await func()) {
	var writers []func() error
	for key, value := range changes {
		writers = append(writers, start(w, func() error { return w.b.write(key, value, 0) }))
	}
	return func() {
		for _, result := range writers {
			w.Must(result())
		}
	}
}

var largeRoundScenarios = []scenario{
	{"the largest transaction commits in one round, with its receipt", nil, func(w *world) {
		most := numbered(coord.MaxTransactionKeys, "v")
		rounds := w.a.recordRounds()
		w.expectPath(w.a, keyed(writing(most), "once"), coord.PathOneRound)
		expect(w, "rounds", fmt.Sprint(rounds()), fmt.Sprint([]int{coord.MaxTransactionKeys + 1}))
		w.expectValues(values{"k0": "v", "k2499": "v"})
		w.expectFree()
	}},
	{"a round has room for some MiB, before and after", nil, func(w *world) {
		const fitting = coord.MaxRoundBytes/coord.MaxRoundValueBytes - 1
		w.expectPath(w.a, writing(numbered(fitting, roundValue)), coord.PathOneRound)
		found := w.expectPath(w.a, writing(numbered(fitting, roundValue[1:])), coord.PathOneRound)
		expect(w, "the round has found the values", maps.Equal(found, numbered(fitting, roundValue)), true)

		w.expectPath(w.a, writing(numbered(fitting+2, roundValue)), coord.PathLargeValue)
		w.expectPath(w.a, writing(numbered(fitting+2, "short")), coord.PathLargeValue)
		w.expectFree()
	}},
	{"a round fetches no value that it only replaces", nil, func(w *world) {
		w.a.put("x", roundValue)
		time.Sleep(moment)
		found := w.expectPath(w.a, overwriting(values{"x": "new", "y": "new"}, false), coord.PathOneRound)
		expect(w, "the round has found", fmt.Sprint(found), "map[x:0 of 262144 bytes y:0 of 2 bytes]")
		w.expectValues(values{"x": "new", "y": "new"})
	}},
	{"a round is repeated if it needs a value after all", nil, func(w *world) {
		rounds := w.a.recordRounds()
		found := w.expectPath(w.a, overwriting(values{"x": "new"}, true), coord.PathOneRound)
		expect(w, "the round has found", found["x"], "2 of 2 bytes")
		expect(w, "rounds", len(rounds()), 2)
	}},
	{"a round without values is completed with them", nil, func(w *world) {
		w.acceptOnlyAt(w.Node("n1"))
		req := overwriting(values{"x": "new"}, false)
		req.Reads = []string{"y"}
		w.a.Route(w.Node("n3")).Set(cluster.Rejected)
		w.expectPath(w.a, req, coord.PathOneRound)
		expect(w, "recoveries", w.a.stats().Recoveries, 1)
		w.expectValues(values{"x": "new", "y": "10"})
	}},
	{"the writers of all keys of a dead round share one recovery", nil, func(w *world) {
		w.dieWithPromises(writing(numbered(100, "dead")))
		w.writeAll(numbered(100, "new"))()
		stats := w.b.stats()
		expect(w, "recoveries", stats.Recoveries+stats.FailedRecoveries, 1)
	}},
	{"waiting writers do not outbid a recovery on the replica without the promise", nil, func(w *world) {
		holders := w.dieWithPromises(writing(numbered(200, "dead")))
		holders[0].Crash()
		ballots := w.b.countBallots()
		w.b.delay(ofRecovery, 20*latency) // Each ballot is stale by the time that it arrives.

		var updates []func() error
		for key := range numbered(200, "") {
			updates = append(updates, start(w, func() error { return w.b.update(appending(key)) }))
		}
		for _, result := range updates {
			w.Must(result())
		}
		expect(w, fmt.Sprint(ballots(), " ballots are at most 3"), ballots() <= 3, true)
	}},
	{"a recovery leaves the large values of a majority alone", nil, func(w *world) {
		w.a.Route(w.Node("n2")).Set(cluster.Rejected)
		w.a.Route(w.Node("n3")).Set(cluster.Rejected)
		stale := w.Node("n1")
		round := &coord.Round{First: time.Now().UnixNano()}
		for _, key := range slices.Sorted(maps.Keys(numbered(coord.MaxTransactionKeys, ""))) {
			round.Keys = append(round.Keys, coord.RoundKey{Token: w.Token(key), Key: key})
		}
		refusal := w.b.reject(ofRecovery)
		w.promiseAt(stale, round)
		rejectAt(stale, ofKind(coord.CallApply)) // Otherwise hints would bring the values.
		for key := range numbered(8, "") {
			w.b.put(key, largeValue)
		}
		w.b.put("k8", "small")

		var moved atomic.Int64
		w.b.add(ofKind(coord.CallAcceptKeys), func(_ *rule, call *coord.Call, send func()) {
			for _, k := range call.Round.Keys {
				moved.Add(int64(len(k.Version.Value)))
			}
			send()
		})
		refusal.lift()
		w.Until("the promise ends", func() bool { return w.promises() == 0 })
		expect(w, "the bytes that three replicas have got", moved.Load(), int64(3*len("small")))
		w.expectValues(values{"k0": largeValue, "k8": "small", "k9": ""})
	}},
}

// promiseAt gives one node the promise of a dead coordinator.
func (w *world) promiseAt(n *cluster.Node, round *coord.Round) {
	ballot := coord.Head{Timestamp: round.First, Writer: coord.Writer{ID: "dead", Incarnation: 1}}
	done := make(finished, 1)
	n.Store().Do(&coord.Call{
		Kind: coord.CallPrepareKeys, Keyspace: cluster.Tenant, Key: round.Keys[0].Key, Token: round.Keys[0].Token,
		Epoch: w.Topology().Epoch, Version: coord.Version{Head: ballot}, Round: round, Hold: coord.MinPromiseHold,
		Caller: done,
	})
	w.Must(<-done)
}

// finished receives the error of a call.
type finished chan error

func (f finished) Done(call *coord.Call) { f <- call.Err }

var (
	// roundValue is the longest value in a round.
	roundValue = strings.Repeat("v", coord.MaxRoundValueBytes)
	largeValue = roundValue + "v"
)
