package engine_test

import (
	"fmt"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// document returns a value of 100 kB.
func document(letter string) string { return strings.Repeat(letter, 100_000) }

// updating returns a transaction as a client sends it for an update: with its value, and with a short receipt.
func updating(key, value string) request {
	req := keyed(writing(values{key: value}), key+value[:1])
	req.Bytes = len(value)
	req.Encode = func(any) []byte { return []byte("{}") }
	return req
}

// expectRoundsBesideSmall runs a transaction amid so many small ones that they form batches. None may take locks.
// The result is the number of rounds that have not committed.
func (w *world) expectRoundsBesideSmall(req request) (wasted int) {
	const count = 40
	var reqs []request
	for i := range count {
		reqs = append(reqs, updating(fmt.Sprint("small/", i), "v"))
	}
	reqs[count/2] = req

	time.Sleep(moment) // Earlier writes reach their last replica.
	rounds := w.a.recordRounds()
	for _, r := range w.a.submit(w.Context(), reqs...)() {
		w.Must(r.err)
	}
	stats := w.a.stats()
	expect(w, "transactions in one round", stats.Paths[coord.PathOneRound], count)
	expect(w, "some have shared a round", stats.Batched > 0, true)
	return len(rounds()) - int(stats.Commits)
}

// documentScenarios are about values that are much longer than most.
var documentScenarios = []scenario{
	{"an update of a document takes one round", nil, func(w *world) {
		w.expectPath(w.a, updating("x", document("a")), coord.PathOneRound)
		found := w.expectPath(w.a, updating("x", document("b")), coord.PathOneRound)
		expect(w, "the update has found the document", found["x"] == document("a"), true)
		expect(w, "the document is replaced", w.b.get("x") == document("b"), true)
	}},
	{"a document in a request shares no round with small values", nil, func(w *world) {
		w.b.put("x", document("a"))
		expect(w, "wasted rounds", w.expectRoundsBesideSmall(updating("x", document("b"))), 0)
	}},
	{"a stored document shares the round of small values", nil, func(w *world) {
		w.b.put("x", document("a"))
		expect(w, "wasted rounds", w.expectRoundsBesideSmall(updating("x", "short")), 0)
		w.expectValues(values{"x": "short"})
	}},
	{"a computed document shares the round of small values", nil, func(w *world) {
		expect(w, "wasted rounds", w.expectRoundsBesideSmall(writing(values{"x": document("a")})), 0)
		expect(w, "the document is stored", w.b.get("x") == document("a"), true)
	}},
	{"a document is recovered with its receipt after the coordinator's crash", nil, func(w *world) {
		w.b.put("x", document("a"))
		update := updating("x", document("b"))
		w.dieInRound(update, w.Node("n1"))

		w.b.Route(w.Node("n2")).Set(cluster.Rejected)
		expect(w, "the document is replaced", w.b.get("x") == document("b"), true)
		w.b.Route(w.Node("n2")).Set(cluster.Up)
		w.b.Route(w.Node("n1")).Set(cluster.Rejected)
		retry, err := w.b.Engine().Transactions.Transact(w.Context(), coord.Free{}, update)
		w.Must(err)
		expect(w, "the retry is a duplicate", retry.Duplicate, true)
		expect(w, "the document stays", w.b.get("x") == document("b"), true)
	}},
}
