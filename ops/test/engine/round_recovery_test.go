package engine_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/mutant"
)

// ownProposal matches the proposal of a transaction, and not that of a recovery.
func ownProposal(c *coord.Call) bool { return c.Kind == coord.CallAcceptKeys && !c.Round.Recovers }

// ofRecovery matches both phases of a recovery.
func ofRecovery(c *coord.Call) bool { return c.Round != nil && c.Round.Recovers }

// acceptOnlyAt makes all other nodes reject the proposals of transactions, until the result is called.
func (w *world) acceptOnlyAt(holder *cluster.Node) (end func()) {
	for _, n := range w.Nodes() {
		if n != holder {
			rejectAt(n, ownProposal)
		}
	}
	return func() {
		for _, n := range w.Nodes() {
			n.Intercept(n.Store())
		}
	}
}

func (w *world) expectOutcome(err error, want coord.Outcome) {
	if failure, ok := errors.AsType[*coord.WriteError](err); !ok || failure.Outcome != want {
		w.Errorf("got error %v, want the outcome %v", err, want)
	}
}

// dieInRound crashes a, and leaves the promises of a transaction, and its versions on only one node.
func (w *world) dieInRound(req request, holder *cluster.Node) {
	defer w.acceptOnlyAt(holder)()
	time.Sleep(moment) // Earlier writes reach their last replica.
	w.a.reject(ofRecovery)
	done := w.a.submit(w.Context(), within(moment, req))
	time.Sleep(moment)
	w.expectOutcome(done()[0].err, coord.InDoubt)
	w.a.Crash()
}

// counting makes a transaction count the runs of its function.
func counting(req request, runs *int) request {
	run := req.Run
	req.Run = func(view coord.ReadView) (map[string]coord.Mutation, any, error) {
		*runs++
		return run(view)
	}
	return req
}

// expectRecovered runs a transfer whose first proposal fails. It must take effect once, and report its version.
func (w *world) expectRecovered(want coord.CommitPath, wantRuns int) {
	time.Sleep(moment)
	runs := 0
	req, reports := reportingX()
	w.expectPath(w.a, counting(req, &runs), want)
	expect(w, "runs of the function", runs, wantRuns)
	expect(w, "recoveries", w.a.stats().Recoveries, 1)
	w.expectFree()
	w.expectValues(values{"x": "9", "y": "11"})
	w.expectReport(reports, w.versionOfX())
}

// expectInDoubt runs a transfer, and calls meanwhile before its proposal. It must neither run again nor be reported.
func (w *world) expectInDoubt(meanwhile func()) {
	runs := 0
	req, reports := reportingX()
	_, err := w.a.transact(counting(afterCheck(req, meanwhile), &runs))
	w.expectOutcome(err, coord.InDoubt)
	expect(w, "runs of the function", runs, 1)
	expect(w, "reports of x", len(reports), 0)
}

// readsHalfAccepted reads y with the only node that has accepted a transfer, and then x without that node.
func readsHalfAccepted(id string, bugs ...mutant.Bug) scenario {
	return scenario{"a reader completes the transaction that it has seen on " + id + " alone", bugs, func(w *world) {
		holder := w.Node(id)
		other := slices.DeleteFunc(w.Nodes(), func(n *cluster.Node) bool { return n == holder })[0]
		w.dieInRound(transfer(), holder)

		w.b.Route(other).Set(cluster.Rejected)
		expect(w, "y", w.b.get("y"), "11")
		expect(w, "the reader has recovered the promise", w.b.stats().Recoveries > 0, true)
		w.b.Route(other).Set(cluster.Up)
		w.b.Route(holder).Set(cluster.Rejected)
		expect(w, "x", w.b.get("x"), "9")
	}}
}

// overrulesHalfAccepted changes x without the only node that has accepted a transfer, and then reads y with that node.
func overrulesHalfAccepted(id string, bugs ...mutant.Bug) scenario {
	return scenario{"a writer overrules all of a transaction that only " + id + " has", bugs, func(w *world) {
		holder := w.Node(id)
		other := slices.DeleteFunc(w.Nodes(), func(n *cluster.Node) bool { return n == holder })[0]
		w.dieInRound(transfer(), holder)

		w.b.Route(holder).Set(cluster.Rejected)
		w.Must(w.b.update(appending("x")))
		w.b.Route(holder).Set(cluster.Up)
		w.b.Route(other).Set(cluster.Rejected)
		w.expectValues(values{"x": "10+", "y": "10"})
	}}
}

func copyX(found values) values { return values{"y": "copy of " + found["x"]} }

func (s *side) writeAtOne(key string) error {
	_, err := s.Engine().KV.Write(s.w.Context(), coord.Free{}, coord.WriteRequest{
		Tenant: cluster.Tenant, Key: key, Value: []byte("one"), Level: coord.One,
	})
	return err
}

// expectReleaseAgain delays a transaction's first call of a kind until that replica has responded to the release.
// The call then makes a promise, which must end without a recovery.
func (w *world) expectReleaseAgain(req request, kind coord.CallKind) {
	time.Sleep(moment) // Earlier writes reach their last replica.
	var taken atomic.Bool
	late := w.a.hold(func(c *coord.Call) bool { return c.Kind == kind && !taken.Swap(true) })
	w.expectPath(w.a, req, coord.PathOneRound)
	late.await()

	releases := w.a.count(ofKind(coord.CallReleaseKeys))
	late.lift()
	time.Sleep(moment)
	expect(w, "repeated releases", releases.calls.Load(), 1)
	w.expectFree()
}

var roundRecoveryScenarios = []scenario{
	{"the owner finds that all replicas have accepted", finds(mutant.RunsAgainInDoubt), func(w *world) {
		w.a.loseResponses(ownProposal)
		w.expectRecovered(coord.PathOneRound, 1)
	}},
	{"the owner completes what one replica has accepted", finds(mutant.ReleasesInDoubt), func(w *world) {
		w.acceptOnlyAt(w.Node("n1"))
		w.expectRecovered(coord.PathOneRound, 1)
	}},
	{"the owner runs again if no replica has accepted", nil, func(w *world) {
		w.a.reject(ownProposal)
		w.expectRecovered(coord.PathUnavailable, 2)
	}},
	{"a release that has overtaken a prepare is repeated", nil, func(w *world) {
		w.expectReleaseAgain(locking("x"), coord.CallPrepareKeys)
	}},
	{"a release that has overtaken a proposal is repeated", nil, func(w *world) {
		w.expectReleaseAgain(transfer(), coord.CallAcceptKeys)
	}},
	{"a proposal that arrives after the owner's recovery has no effect", nil, func(w *world) {
		late := w.a.hold(ownProposal)
		w.expectPath(w.a, transfer(), coord.PathUnavailable)
		late.lift()
		time.Sleep(moment)
		w.expectFree()
		w.expectValues(values{"x": "9", "y": "11"})
	}},
	{"an owner that has paused runs again after the write that has overruled it", nil, func(w *world) {
		req, reports := reportingX()
		found := w.a.mustTransact(afterCheck(req, func() { w.Must(w.b.update(appending("y"))) }))
		expect(w, "y in the last run", found["y"], "10+")
		w.expectValues(values{"x": "9", "y": "1"})
		w.expectReport(reports, w.versionOfX())
	}},
	{"an owner finds its commit below later changes", finds(mutant.NobodyRecovers), func(w *world) {
		runs := 0
		w.a.loseResponses(ownProposal)
		recovery := w.a.hold(ofRecovery)
		done := w.a.submit(w.Context(), counting(transfer(), &runs))
		recovery.await()
		w.b.mustTransact(transfer())
		recovery.lift()
		w.expectX("10", done()...)
		expect(w, "runs of the function", runs, 1)
		w.expectValues(values{"x": "8", "y": "12"})
	}},
	{"an owner is in doubt after more changes than a history has", nil, func(w *world) {
		const later = 20
		w.a.loseResponses(ownProposal)
		recovery := w.a.hold(ofRecovery)
		w.expectInDoubt(func() {
			w.running.Go(func() {
				recovery.await()
				for range later {
					w.b.mustTransact(transfer())
				}
				recovery.lift()
			})
		})
		w.expectValues(values{"x": fmt.Sprint(9 - later), "y": fmt.Sprint(11 + later)})
	}},
	{"an owner that hears nothing more is in doubt about a commit", nil, func(w *world) {
		w.expectInDoubt(func() {
			w.a.reject(anyCall)
			w.a.loseResponses(ownProposal)
		})
		w.expectValues(values{"x": "9", "y": "11"})
	}},
	{"an owner that reaches nobody keeps its promises", finds(mutant.RecoveryGivesUp), func(w *world) {
		releases := w.a.count(ofKind(coord.CallReleaseKeys))
		w.expectInDoubt(func() { w.a.reject(ofKind(coord.CallPrepareKeys, coord.CallAcceptKeys)) })
		expect(w, "releases", releases.calls.Load(), 0)
		w.expectValues(values{"x": "10", "y": "10"})
	}},
	{"a batch in doubt fails only the members with changes", nil, func(w *world) {
		failing := afterCheck(transfer(), func() { w.a.reject(ofKind(coord.CallPrepareKeys, coord.CallAcceptKeys)) })
		replies := together(w, snapshot("x"), failing, snapshot("x"))
		w.expectFailure("the transfer", replies[1].err, coord.ErrNoQuorum, coord.InDoubt)
		w.expectX("10 10", replies[0], replies[2])
	}},
	{"an owner does not continue in a tenant that was created after its promises", nil, func(w *world) {
		tenants := w.a.Engine().Tenants
		w.expectInDoubt(func() {
			w.Must(tenants.DeleteTenant(w.Context(), cluster.Tenant))
			_, err := tenants.CreateTenant(w.Context(), coord.TenantSpec{ID: cluster.Tenant, ReplicationFactor: 3})
			w.Must(err)
		})
		w.expectValues(values{"x": "", "y": ""})
		w.expectFree()
	}},
	{"readers do not wait for promises", nil, func(w *world) {
		time.Sleep(moment)
		w.a.mustTransact(afterCheck(transfer(), func() {
			calls := w.b.count(anyCall)
			w.expectValues(values{"x": "10"})
			expect(w, "calls of the read", calls.calls.Load(), 2)
			expect(w, "the snapshot", fmt.Sprint(w.b.mustTransact(snapshot("x", "y"))), "map[x:10 y:10]")
		}))
		expect(w, "rounds", w.a.stats().Attempts, 1)
	}},
	readsHalfAccepted("n1"), readsHalfAccepted("n2"),
	readsHalfAccepted("n3", mutant.CopiesAlone, mutant.RecoversOneKey, mutant.ReleasesAtAccept),
	overrulesHalfAccepted("n1", mutant.RecoveryTrustsMajority),
	overrulesHalfAccepted("n2"), overrulesHalfAccepted("n3"),
	{"what one node has accepted stays whole after a loss of power", finds(mutant.PromiseNotStored), func(w *world) {
		w.dieInRound(transfer(), w.Node("n1"))
		for _, n := range w.Nodes() {
			n.Restart()
		}
		w.b.Route(w.Node("n2")).Set(cluster.Rejected)
		expect(w, "y", w.b.get("y"), "11")
		w.b.Route(w.Node("n2")).Set(cluster.Up)
		w.b.Route(w.Node("n1")).Set(cluster.Rejected)
		expect(w, "x", w.b.get("x"), "9")
	}},
	{"the promise for a key that is only read outlasts a loss of power", nil, func(w *world) {
		found := w.a.mustTransact(afterCheck(cluster.Transaction([]string{"x"}, []string{"y"}, copyX), func() {
			for _, n := range w.Nodes() {
				n.Restart()
			}
			w.b.put("x", "20")
			expect(w, "y after the write", w.b.get("y"), "10")
		}))
		expect(w, "x in the last run", found["x"], "20")
		w.expectValues(values{"y": "copy of 20"})
	}},
	{"a snapshot and a listing have all of a transaction that one node has accepted", nil, func(w *world) {
		w.dieInRound(writing(values{"d/1": "new", "d/2": "new", "x": "new"}), w.Node("n1"))
		w.b.Route(w.Node("n2")).Set(cluster.Rejected)
		seen := start(w, func() values { return w.b.mustTransact(snapshot("d/1", "x")) })
		expect(w, "the folder", fmt.Sprint(w.b.list(folder(everything))), "map[d/1:new d/2:new]")
		expect(w, "the snapshot", fmt.Sprint(seen()), "map[d/1:new x:new]")
	}},
	{"a watch sends all of a transaction that one node has accepted", nil, func(w *world) {
		_, token := w.b.watch(nil, 4*moment)
		w.dieInRound(transfer(), w.Node("n1"))
		w.b.Route(w.Node("n2")).Set(cluster.Rejected)
		sent, _ := w.b.watch(token, 3*time.Second)
		slices.Sort(sent)
		expect(w, "the watch", fmt.Sprint(slices.Compact(sent)), "[x=9 y=11]")
	}},
	{"full disks let a reader complete a transaction", nil, func(w *world) {
		w.b.reject(ofRecovery)
		w.dieInRound(writing(values{"x": "longer", "created": "new"}), w.Node("n1"))
		w.fill(0.3)
		w.b.heal()
		w.b.Route(w.Node("n2")).Set(cluster.Rejected)
		w.expectValues(values{"x": "longer", "created": "new"})
	}},
	{"a recovery fetches the large values that it finds on a minority", nil, func(w *world) {
		large := values{"x": strings.Repeat("x", 100*coord.ShortValueBytes), "y": largeValue}
		stale := w.Node("n1")
		rejectAt(stale, ofKind(coord.CallReleaseKeys))
		w.a.mustTransact(transfer())
		time.Sleep(moment)
		stale.Intercept(stale.Store())
		w.b.Route(stale).Set(cluster.Rejected)
		for key, value := range large {
			w.b.put(key, value)
		}
		expect(w, "promises at first", w.promises(), 1)

		time.Sleep(coord.MinPromiseHold)
		tenant, err := w.a.Engine().Tenants.Tenant(w.Context(), cluster.Tenant)
		w.Must(err)
		w.a.Route(w.Node("n3")).Set(cluster.Rejected)
		keys := []coord.RoundKey{{Token: w.Token("y"), Key: "y"}}
		w.Must(w.a.Engine().KV.Recover(w.Context(), w.a.Engine().Cluster.View(), &tenant, keys))
		time.Sleep(moment)
		w.expectFree()

		w.a.Route(w.Node("n2")).Set(cluster.Rejected)
		for key, value := range large {
			found, err := w.a.read(key, coord.One, time.Second)
			w.Must(err)
			expect(w, "the stale node has the value of "+key, string(found.Value) == value, true)
		}
	}},
	{"readers do not recover without a pause a promise that a replica cannot end", nil, func(w *world) {
		stuck := w.Node("n1")
		rejectAt(stuck, ofKind(coord.CallReleaseKeys))
		w.a.mustTransact(transfer())
		time.Sleep(moment)
		rejectAt(stuck, ofRecovery) // So does a node whose disk is full, or hangs.
		time.Sleep(coord.MinPromiseHold)

		stop := repeat(w, 2, func(client int) error {
			_, err := []*side{w.a, w.b}[client].read("x", coord.All, time.Second)
			return err
		})
		time.Sleep(2 * moment)
		stop()
		recoveries := w.a.stats().Recoveries + w.b.stats().Recoveries
		expect(w, fmt.Sprint(recoveries, " recoveries are 1 to 3"), 1 <= recoveries && recoveries <= 3, true)
	}},
	{"a write at level one fails only while its key is promised and a majority is cut off", nil, func(w *world) {
		cutOff := func(reach cluster.Reach) {
			w.b.Route(w.Node("n2")).Set(reach)
			w.b.Route(w.Node("n3")).Set(reach)
		}
		cutOff(cluster.Rejected)
		w.Must(w.b.writeAtOne("before"))

		w.dieAfterCommit(transfer())
		w.a.Crash()
		w.Must(w.b.writeAtOne("other"))
		expect(w, "the write of a promised key fails", w.b.writeAtOne("x") != nil, true)
		found, err := w.b.read("y", coord.One, time.Second)
		expect(w, "a read at level one", fmt.Sprint(string(found.Value), err), "11<nil>")

		cutOff(cluster.Up)
		w.Must(w.b.writeAtOne("x"))
		time.Sleep(moment)
		w.expectValues(values{"x": "one", "y": "11"})
	}},
}
