package engine_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/mutant"
)

// expectPath runs a transaction, and checks the path that its trace and the statistics show.
func (w *world) expectPath(s *side, req request, want coord.CommitPath) values {
	counts := s.stats().Paths
	counts[want]++
	req.Trace = new(coord.Trace)
	found := s.mustTransact(req)

	expect(w, "the path in the trace", pathIn(req.Trace), want.String())
	expect(w, "the transactions by path", s.stats().Paths, counts)
	time.Sleep(moment) // The keys are unlocked.
	return found
}

// pathIn returns the paths that a trace names.
func pathIn(trace *coord.Trace) string {
	var traced []string
	steps, _, _ := trace.Steps()
	for _, step := range steps {
		if name, ok := strings.CutPrefix(step.What, "path: "); ok {
			traced = append(traced, name)
		}
	}
	return strings.Join(traced, " ")
}

// spread adds a node, and returns a key with the replicas of x, and one with other replicas.
func (w *world) spread() (near, far string) {
	w.Await(w.Add(w.NewNode()))
	w.Refresh()
	for i := 0; near == "" || far == ""; i++ {
		key := fmt.Sprint("z", i)
		if w.replicaSet(key) == w.replicaSet("x") {
			near = key
		} else {
			far = key
		}
	}
	return near, far
}

func (w *world) replicaSet(key string) string {
	var ids []string
	for _, n := range w.replicas(key) {
		ids = append(ids, n.ID)
	}
	slices.Sort(ids)
	return fmt.Sprint(ids)
}

// unscannable is a storage node from which a migration cannot copy.
type unscannable struct{ coord.Replica }

func (r unscannable) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	if _, ok := req.(coord.ScanRequest); ok {
		return nil, coord.ErrReplicaUnavailable
	}
	return r.Replica.Ask(ctx, h, req)
}

func TestTxn_AlwaysLockPreventsRounds(t *testing.T) {
	t.Parallel()
	s := scenario{"only x, so that all keys share their replicas", nil, func(w *world) {
		rounds := w.a.recordRounds()
		w.expectPath(w.a, writing(values{"x": "v"}), coord.PathForced)
		expect(w, "rounds", len(rounds()), 0)
	}}
	s.run(t, s.name, withLocks)
}

func TestTxn_RoundsKeepToTheFormerLimitsUntilTheUpgradeIsFinished(t *testing.T) {
	t.Parallel()
	cluster.Run(t, cluster.Config{BeforeUpgrade: true}, func(c *cluster.Cluster) {
		pathOf := func(changes values) string {
			req := writing(changes)
			req.Trace = new(coord.Trace)
			_, err := c.Engine().Transactions.Transact(c.Context(), coord.Free{}, req)
			c.Must(err)
			time.Sleep(moment) // The keys are unlocked.
			return pathIn(req.Trace)
		}
		paths := func() string {
			return pathOf(numbered(102, "v")) + " " + pathOf(numbered(103, "v")) + " " +
				pathOf(values{"x": roundValue, "y": "1"})
		}
		before := paths()
		c.FinishUpgrade()
		if got := before + ", " + paths(); got != "one_round many_keys large_value, one_round one_round one_round" {
			c.Errorf("the paths before and after the finish are %s", got)
		}
	})
}

// pathScenarios give a transaction each other reason to take locks.
var pathScenarios = []scenario{
	{"a transaction that only reads has no path", nil, func(w *world) {
		rounds := w.a.recordRounds()
		w.a.mustTransact(snapshot("x", "y"))
		expect(w, "rounds", len(rounds()), 0)
		expect(w, "the transactions by path", w.a.stats().Paths, [coord.CommitPaths]uint64{})
	}},
	{"a transaction that fails before it runs has no path", nil, func(w *world) {
		req := transfer()
		req.Tenant = "unknown"
		req.Trace = new(coord.Trace)
		_, err := w.a.transact(req)
		w.expectFailure("the transfer", err, coord.ErrTenantNotFound, coord.NotApplied)
		expect(w, "the path in the trace", pathIn(req.Trace), "")
	}},
	{"a range needs locks", nil, func(w *world) {
		w.expectPath(w.a, booking("d/1"), coord.PathRanges)
	}},
	{"a large value needs locks, before and after", nil, func(w *world) {
		w.expectPath(w.a, writing(values{"x": roundValue}), coord.PathOneRound)
		w.expectPath(w.a, writing(values{"x": roundValue, "y": "1"}), coord.PathOneRound)
		w.expectPath(w.a, writing(values{"x": largeValue, "y": "2"}), coord.PathLargeValue)
		found := w.expectPath(w.a, writing(values{"x": "short", "y": "3"}), coord.PathLargeValue)
		expect(w, "the transaction has found both values", maps.Equal(found, values{"x": largeValue, "y": "2"}), true)
		w.expectPath(w.a, writing(values{"x": "short"}), coord.PathOneRound)
		w.expectFree()
	}},
	{"a request that brings a large value tries no round", nil, func(w *world) {
		rounds := w.a.recordRounds()
		req := writing(values{"x": largeValue, "y": largeValue})
		req.Bytes = 2 * len(largeValue)
		w.expectPath(w.a, req, coord.PathLargeValue)
		expect(w, "rounds", len(rounds()), 0)
	}},
	{"keys on different replicas need locks", nil, func(w *world) {
		near, far := w.spread()
		w.expectPath(w.a, cluster.Transfer("x", near, 1), coord.PathOneRound)
		w.expectPath(w.a, cluster.Transfer("x", far, 1), coord.PathReplicaSets)

		discovering := cluster.Transaction(nil, []string{"x"}, func(values) values { return values{far: "v"} })
		w.expectPath(w.a, discovering, coord.PathReplicaSets)
		w.expectValues(values{"x": "8", near: "1", far: "v"})
	}},
	{"an even replication factor needs locks", nil, func(w *world) {
		w.Await(w.Resize(2))
		w.Refresh()
		w.expectPath(w.a, writing(values{"x": "two"}), coord.PathReplication)
		w.Await(w.Resize(1))
		w.Refresh()
		w.expectPath(w.a, writing(values{"x": "one"}), coord.PathOneRound)
	}},
	{"a migration needs locks until it ends", nil, func(w *world) {
		members := w.Nodes()
		for _, n := range members {
			n.Intercept(unscannable{n.Store()})
		}
		m := w.Add(w.NewNode())
		w.AwaitStatus(m, coord.MigrationInProgress)
		w.Refresh()
		w.expectPath(w.a, writing(values{"x": "during"}), coord.PathMigration)

		for _, n := range members {
			n.Intercept(n.Store())
		}
		w.Await(m)
		w.Refresh()
		w.expectPath(w.a, writing(values{"x": "after"}), coord.PathOneRound)
	}},
	{"a key that another round keeps needs locks, after a second try", nil, func(w *world) {
		other := w.b.submit(w.Context(), afterCheck(transfer(), func() { time.Sleep(moment) }))
		time.Sleep(moment / 10)
		rounds := w.a.recordRounds()
		expect(w, "x", w.expectPath(w.a, transfer(), coord.PathContention)["x"], "9")
		expect(w, "rounds", len(rounds()), 2)
		w.expectX("10", other()...)
	}},
	{"a round does not build on the value under a lock", finds(mutant.RoundPassesLock), func(w *world) {
		w.dieAfterCommit(cluster.OnRanges(values{"x": "20", "y": "30"}, nil, folder(1)))
		time.Sleep(time.Second) // Only the locks are left to keep a round away.
		expect(w, "x is locked", w.locked("x"), true)
		expect(w, "x", w.expectPath(w.b, transfer(), coord.PathContention)["x"], "20")
		w.expectValues(values{"x": "19", "y": "31"})
	}},
	{"a stale replica needs locks, which repair it", finds(mutant.RoundTrustsHighest), func(w *world) {
		w.b.Route(w.Node("n1")).Set(cluster.Rejected)
		w.b.put("x", "20")
		w.a.Route(w.Node("n2")).Set(cluster.Rejected)
		expect(w, "x", w.expectPath(w.a, transfer(), coord.PathStaleReplica)["x"], "20")
		expect(w, "x", w.expectPath(w.a, transfer(), coord.PathOneRound)["x"], "19")
	}},
	{"a value that expires during the round needs locks", finds(mutant.RoundTrustsExpired), func(w *world) {
		w.Must(w.b.write("x", "alive", moment))
		time.Sleep(moment - 10*latency)
		w.a.delay(ofKind(coord.CallPrepareKeys), 10*latency)
		expect(w, "x", w.expectPath(w.a, transfer(), coord.PathClock)["x"], "")
	}},
	{"a value that has expired before the round needs no locks", nil, func(w *world) {
		w.Must(w.b.write("x", "alive", moment))
		time.Sleep(2*moment + w.a.Engine().Cluster.Clock.Lag())
		expect(w, "x", w.expectPath(w.a, transfer(), coord.PathOneRound)["x"], "")
	}},
	{"replicas that fail the round lead to locks", nil, func(w *world) {
		w.a.reject(ofKind(coord.CallPrepareKeys))
		w.expectPath(w.a, transfer(), coord.PathUnavailable)
		w.a.hold(ofKind(coord.CallPrepareKeys))
		w.expectPath(w.a, transfer(), coord.PathUnavailable)
		w.expectValues(values{"x": "8", "y": "12"})
	}},
	{"one replica that is down or silent leads to no locks", nil, func(w *world) {
		for _, reach := range []cluster.Reach{cluster.Rejected, cluster.Silent} {
			for _, n := range w.Nodes() {
				w.a.Route(n).Set(reach)
				w.expectPath(w.a, writing(values{n.ID + string(reach): "v"}), coord.PathOneRound)
				w.a.Route(n).Set(cluster.Up)
			}
		}
	}},
}

// recordRounds returns a function that gives the number of keys in each round that has begun since, in no order.
func (t *tap) recordRounds() (sizes func() []int) {
	var mu sync.Mutex
	rounds := map[*coord.Round]int{}
	t.add(ofKind(coord.CallPrepareKeys), func(_ *rule, call *coord.Call, send func()) {
		mu.Lock()
		rounds[call.Round] = len(call.Round.Keys)
		mu.Unlock()
		send()
	})
	return func() []int {
		mu.Lock()
		defer mu.Unlock()
		return slices.Collect(maps.Values(rounds))
	}
}

// sharesReadKey runs transactions that each write a key of their own. share makes each read the same other key.
func sharesReadKey(what string, share func(*request)) scenario {
	return scenario{"transactions that only read the same " + what + " stop competing for it", nil, func(w *world) {
		const clients = 6
		ofClient := func(client int) request {
			req := writing(values{fmt.Sprint("z", client): "v"})
			share(&req)
			return req
		}
		stop := repeat(w, clients, func(client int) error {
			time.Sleep(time.Nanosecond) // Messages that leave at the same moment arrive in any order.
			_, err := []*side{w.a, w.b}[client%2].transact(ofClient(client))
			return err
		})
		time.Sleep(moment / 2)
		rounds := w.a.recordRounds()
		time.Sleep(moment / 2)
		stop()
		expect(w, "later rounds", len(rounds()), 0)
		w.expectPath(w.a, writing(values{"y": "unrelated"}), coord.PathOneRound)

		time.Sleep(time.Second)
		w.expectPath(w.a, ofClient(0), coord.PathOneRound)
	}}
}

// laneScenarios are about which transactions share a round.
var laneScenarios = []scenario{
	sharesReadKey("key", func(req *request) { req.Reads = []string{"x"} }),
	sharesReadKey("lease", func(req *request) { req.Leases = []string{"job"} }),
	{"transactions share rounds only with those on the same replicas", nil, func(w *world) {
		const count = 300
		w.spread()
		rounds := w.a.recordRounds()
		var reqs []request
		for key, value := range numbered(count, "v") {
			reqs = append(reqs, writing(values{key: value}))
		}
		w.a.submit(w.Context(), reqs...)()

		stats := w.a.stats()
		expect(w, "transactions in one round", stats.Paths[coord.PathOneRound], count)
		expect(w, fmt.Sprint(stats.Commits, " commits are at most 30"), stats.Commits <= 30, true)
		expect(w, "the rounds are small enough", slices.Max(rounds()) <= coord.SharedRoundKeys, true)
	}},
	{"transactions on different replicas share a batch with locks if they conflict", nil, func(w *world) {
		near, far := w.spread()
		w.expectX("10 9 8", together(w,
			cluster.Transfer("x", near, 1), cluster.Transfer("x", far, 1), cluster.Transfer("x", near, 1))...)
		expect(w, "commits", w.a.stats().Commits, 1)
		expect(w, "transactions with locks", w.a.stats().Paths[coord.PathReplicaSets], 3)
		w.expectValues(values{"x": "7", near: "2", far: "1"})
	}},
	{"a hot key with receipts fills rounds, and takes no locks", nil, func(w *world) {
		const count = 200
		rounds := w.a.recordRounds()
		var reqs []request
		for i := range count {
			reqs = append(reqs, keyed(transfer(), fmt.Sprint(i)))
		}
		for i, r := range together(w, reqs...) {
			w.expectX(fmt.Sprint(10-i), r)
		}

		expect(w, "bytes of records", w.a.stats().RecordBytes, 0)
		expect(w, "commits", w.a.stats().Commits, count/(coord.SharedRoundKeys-2)+1)
		if keys := slices.Max(rounds()); keys < coord.SharedRoundKeys-2 || keys > coord.SharedRoundKeys {
			w.Errorf("the largest round has %d keys, want about %d, and no more", keys, coord.SharedRoundKeys)
		}
	}},
	{"a member's large value fails no other member", nil, func(w *world) {
		replies := together(w, transfer(), writing(values{"x": "5", "z": largeValue}), transfer())
		w.expectX("10 9 5", replies...)
		w.expectValues(values{"x": "4", "y": "12", "z": largeValue})
	}},
}
