package engine_test

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/mutant"
)

// These scenarios follow the rules of package write, on three nodes. A put gives the key k the value "put", and
// another client's plain write gives it "later".

func TestWrite_Scenarios(t *testing.T) {
	t.Parallel()
	for _, s := range slices.Concat(namedScenarios, namedRoundScenarios) {
		s.run(t, s.name, inOneRound)
	}
	for _, s := range namedScenarios {
		s.run(t, s.name+", "+string(withLocks), withLocksOnThreeNodes)
	}
}

// namedScenarios hold whether the transactions commit in one round, or with locks.
var namedScenarios = []scenario{
	{withStamps + "a put replaces a write that is above its stamp", finds(
		mutant.NoFirstPhase, mutant.LaterIsDone,
	), func(w *world) {
		put := w.newPut()
		w.replace()
		expect(w, "the first attempt is a duplicate", w.a.mustSend(put).Duplicate, false)
		w.expectValues(values{"k": "put"})
	}},
	{withStamps + "a retry finds its version below a plain write", finds(mutant.LaterIsLost), func(w *world) {
		put := w.newPut()
		first := w.a.mustSend(put)
		w.replace()
		w.expectRetry(put, first, "later")
	}},
	{withStamps + "a retry finds its version below more changes than a history has", nil, func(w *world) {
		put := w.newPut()
		first := w.a.mustSend(put)
		for range coord.MaxUpdates + 1 {
			w.Must(w.b.update(appending("k")))
		}
		w.expectRetry(put, first, w.b.get("k"))
	}},
	{withStamps + "a retry of a delete leaves a later value", nil, func(w *world) {
		w.a.put("k", "old")
		time.Sleep(moment)
		put := w.newPut()
		put.Value = nil
		put.Delete = true
		first := w.a.mustSend(put)
		w.expectValues(values{"k": ""})
		w.replace()
		w.expectRetry(put, first, "later")
	}},
	{withStamps + "a late version does not undo a change after the transaction", finds(mutant.OwnPaxos),
		func(w *world) {
			put := w.newPut()
			held := w.a.hold(sendsNamed)
			late := start(w, func() coord.WriteResult { return w.a.mustSend(put) })
			held.await()
			w.b.heat()
			w.b.mustSend(put)
			w.Must(w.b.update(appending("k")))
			held.lift()
			expect(w, "the late attempt is a duplicate", late().Duplicate, true)
			w.expectValues(values{"k": "put+"})
		}},
	{withStamps + "a transaction is above a stamp that is ahead", finds(mutant.LowBallot), func(w *world) {
		put := w.newPut()
		put.Stamp += 200
		w.a.heat()
		w.a.mustSend(put)
		w.Must(w.a.update(appending("k")))
		w.b.mustSend(put)
		w.expectValues(values{"k": "put+"})
	}},
	{withStamps + "a version that was admitted below a higher one is found", finds(mutant.OnlyStored), func(w *world) {
		put := w.newPut()
		held := w.a.hold(sendsNamed)
		first := start(w, func() coord.WriteResult { return w.a.mustSend(put) })
		held.await()
		w.replace()
		held.lift()
		w.expectRetry(put, first(), "later")
	}},
	{withStamps + "a version is found through its descendant", finds(mutant.NotInherited), func(w *world) {
		put, nodes := w.strandPut()
		away := nodes[2].reject(on("k", coord.CallPrepare))
		w.Must(w.b.update(appending("k")))
		away.lift()
		w.expectValues(values{"k": "put+"})

		w.replace()
		nodes[0].reject(asks)
		w.b.mustSend(put)
		w.expectValues(values{"k": "later"})
	}},
	{withStamps + "a yes from a minority binds the later attempts", finds(mutant.DoneWithoutReceipt), func(w *world) {
		put, nodes := w.strandPut()
		w.replace()
		away := nodes[2].reject(asks)
		first := w.b.mustSend(put)
		away.lift()
		nodes[0].reject(asks)
		w.expectRetry(put, first, "later")
	}},
	{withStamps + "a retry is in doubt once all replicas have restarted", finds(
		mutant.RestartForgets, mutant.NoCover,
	), func(w *world) {
		w.expectForgotten(func(coord.Stamp) { w.restartAll() })
	}},
	{withStamps + "a retry is in doubt once all replicas have changed", finds(mutant.MigrationForgets), func(w *world) {
		w.expectForgotten(func(coord.Stamp) { w.replaceAllDisks() })
	}},
	{withStamps + "a retry is in doubt once the replicas have evicted its version", finds(mutant.EvictionForgets),
		func(w *world) {
			w.expectForgotten(func(stamp coord.Stamp) {
				for range 2 {
					time.Sleep(coord.StampLife + time.Second)
					other := w.newPut()
					other.Key = "other"
					w.a.mustSend(other)
				}
				w.stepBackTo(stamp)
			})
		}},
	{withStamps + "a retry is recognized after the restart of one replica", nil, func(w *world) {
		put := w.newPut()
		first := w.a.mustSend(put)
		w.replace()
		w.Node("n1").Restart()
		w.expectRetry(put, first, "later")
	}},
	{withStamps + "a new put gets its answer in the second after all replicas have restarted", nil, func(w *world) {
		w.a.mustSend(w.newPut())
		w.restartAll()
		time.Sleep(moment)
		put := w.newPut()
		w.replace()
		w.a.mustSend(put)
		w.expectValues(values{"k": "put"})
	}},
	{withStamps + "a retry is late once the key's tombstone is collected", finds(mutant.DropLeavesReceipts),
		func(w *world) {
			put := w.newPut()
			w.a.mustSend(put)
			time.Sleep(moment)
			w.b.put("k", "")
			time.Sleep(5 * time.Minute)
			w.Until("the tombstone is collected", func() bool {
				return !slices.ContainsFunc(w.Nodes(), func(n *cluster.Node) bool { return n.Head("k").Tombstone })
			})
			w.stepBackTo(put.Stamp)
			_, err := w.b.send(put)
			w.expectFailure("the retry", err, coord.ErrLateStamp, coord.InDoubt)
			w.expectValues(values{"k": ""})
		}},
	{withStamps + "a call has a record until the first stamp after an upgrade", finds(mutant.MixedPaths),
		func(w *world) {
			w.KeepRecordsAsAfterUpgrade()
			put := w.newPut()
			var first coord.WriteResult
			expect(w, "an early put has a record", w.callsOf(func() { first = w.a.mustSend(put) }) > 5, true)
			w.replace()
			w.expectRetry(put, first, "later")

			time.Sleep(time.Until(time.UnixMilli(int64(w.Topology().NamedFrom))))
			expect(w, "the calls of a later put", w.callsOf(func() { w.a.mustSend(w.newPut()) }), 5)
		}},
	{withStamps + "a frozen tenant acknowledges a retry, and refuses a new put", nil, func(w *world) {
		put := w.newPut()
		first := w.a.mustSend(put)
		w.replace()
		w.setFrozen(true)
		w.expectRetry(put, first, "later")
		_, err := w.b.send(w.newPut())
		w.expectFailure("a new put", err, coord.ErrTenantFrozen, coord.NotApplied)
	}},
	{withStamps + "a limit refuses a new put, but no retry", nil, func(w *world) {
		put := w.newPut()
		first := w.a.mustSend(put)
		put.Rejection = errors.New("the quota is full")
		w.expectRetry(put, first, "put")
		put.Stamp = w.stamp() + 1
		_, err := w.b.send(put)
		w.expectFailure("a new put", err, put.Rejection, coord.NotApplied)
	}},
	{withStamps + "a retry is refused after an undo", nil, func(w *world) {
		put := w.newPut()
		w.expectUndone(put, w.a.mustSend(put))
	}},
	{withStamps + "a retry is refused after an undo, also if a later attempt has left a receipt", nil, func(w *world) {
		put := w.newPut()
		first := w.a.mustSend(put)
		w.replace()
		w.expectRetry(put, first, "later")
		w.expectUndone(put, first)
	}},
	{withStamps + "an old stamp shortens no life, and backdates no version", nil, func(w *world) {
		for age, ttl := range map[coord.Stamp]time.Duration{500: time.Second, 3000: 0} {
			put := w.newPut()
			put.Key = fmt.Sprint("k", age)
			put.Stamp -= age
			put.TTL = ttl
			began := time.Now()
			w.a.mustSend(put)
			found, err := w.a.read(put.Key, coord.Quorum, time.Second)
			w.Must(err)
			expect(w, "the version is older than the call", found.UpdatedAt.Before(began), false)
			expect(w, "the value ends early", ttl != 0 && found.Expires < began.Add(ttl).UnixNano(), false)
		}
	}},
	{withStamps + "a retry does not renew a value that has expired", nil, func(w *world) {
		put := w.newPut()
		put.TTL = time.Second
		first := w.a.mustSend(put)
		time.Sleep(2 * time.Second)
		w.expectRetry(put, first, "")
	}},
	{withStamps + "a stamp that is ahead moves no ballot into the future", nil, func(w *world) {
		put := w.newPut()
		put.Stamp += 3000
		w.a.heat()
		w.a.mustSend(put)
		lead := time.Until(time.Unix(0, w.a.Engine().Cluster.HLC.Latest()))
		expect(w, "the coordinator's clock is far ahead", lead > time.Second/2, false)

		put.Stamp += 10_000
		_, err := w.a.send(put)
		w.expectFailure("a put from the future", err, coord.ErrLateStamp, coord.InDoubt)
	}},
	{withStamps + "the first stamp that is offered after the clocks were set back serves a put", nil, func(w *world) {
		for _, ahead := range []time.Duration{30 * time.Second, 2 * time.Minute} {
			w.SetSkew(ahead)
			time.Sleep(10 * time.Second)
			w.a.mustSend(w.newPut())
			w.restartAll()
			w.SetSkew(0)
			time.Sleep(10 * time.Second)
			for w.a.Engine().StampTime() == 0 {
				time.Sleep(time.Second)
			}
			w.a.mustSend(w.newPut())
		}
	}},
	{withStamps + "a retry that finds its version on a minority commits it", nil, func(w *world) {
		put, nodes := w.strandPut()
		away := nodes[2].reject(on("k"))
		w.b.heat()
		expect(w, "the retry is a duplicate", w.b.mustSend(put).Duplicate, true)
		away.lift()
		nodes[0].reject(on("k"))
		w.expectValues(values{"k": "put"})
	}},
	{withStamps + "a delete that has stored no tombstone deletes no later value", nil, func(w *world) {
		put := w.newPut()
		put.Value = nil
		put.Delete = true
		put.Stamp += 200
		w.a.heat()
		w.a.mustSend(put)
		w.b.put("k", "later")
		w.b.mustSend(put)
		w.expectValues(values{"k": "later"})
	}},
	{withStamps + "a retry at the level all reaches every replica, and stores nothing new", nil, func(w *world) {
		put := w.newPut()
		away := w.tapNodes()[2].reject(on("k"))
		first := w.a.mustSend(put)
		w.replace()
		put.Level = coord.All
		_, err := w.b.send(put)
		w.expectFailure("the retry without a replica", err, coord.ErrNoQuorum, coord.InDoubt)

		away.lift()
		expect(w, "the replicas of the retry", w.expectRetry(put, first, "later").Replicas, 3)
		expect(w, "the third replica has the key", w.Node("n3").Head("k").Timestamp != 0, true)
	}},
	{withStamps + "a conditional write returns its version and its vector clock", nil, func(w *world) {
		written := w.a.mustChange(w.newAppend("k"))
		found, err := w.b.read("k", coord.Quorum, time.Second)
		w.Must(err)
		expect(w, "the version", written.Change, found.Change)
		expect(w, "the vector clock", written.Clock.String(), found.Clock.String())
	}},
}

// namedRoundScenarios need transactions that commit in one round.
var namedRoundScenarios = []scenario{
	{withStamps + "a put makes five calls, and stores no receipt", nil, func(w *world) {
		put := w.newPut()
		var first coord.WriteResult
		expect(w, "the calls", w.callsOf(func() { first = w.a.mustSend(put) }), 5)
		retry := w.expectRetry(put, first, "put")
		expect(w, "the vector clock of the retry", retry.Clock.String(), first.Clock.String())
		w.expectNoStampedKeys(w.Nodes()...)
	}},
	{withStamps + "a put's vector clock follows the versions that it has read", nil, func(w *world) {
		w.b.put("k", "old")
		time.Sleep(moment)
		expect(w, "the vector clock", w.a.mustSend(w.newPut()).Clock.String(), "{c1:1 c2:1}")
	}},
	{withStamps + "the retry of a conditional write gets the first version and vector clock", nil, func(w *world) {
		req := w.newAppend("k")
		first := w.a.mustChange(req)
		w.replace()
		retry := w.b.mustChange(req)
		expect(w, "the retry is a duplicate", retry.Duplicate, true)
		expect(w, "the version", retry.Change, first.Change)
		expect(w, "the vector clock", retry.Clock.String(), first.Clock.String())
		w.expectValues(values{"k": "later"})
	}},
	{withStamps + "the puts of a hot key share their rounds, but not their versions", nil, func(w *world) {
		const puts = 24
		w.a.heat()
		var results []func() coord.WriteResult
		for i := range puts {
			put := w.newPut()
			put.IdempotencyKey = fmt.Sprint(i)
			results = append(results, start(w, func() coord.WriteResult { return w.a.mustSend(put) }))
		}
		versions := map[coord.ChangeID]bool{}
		for _, result := range results {
			versions[result().Change] = true
		}

		expect(w, "the versions", len(versions), puts)
		expect(w, "few rounds suffice", w.a.stats().Commits <= 3, true)
		found, err := w.b.read("k", coord.Quorum, time.Second)
		w.Must(err)
		expect(w, "the key has one of the versions", versions[found.Change], true)
	}},
	{withStamps + "a no keeps the version from a later majority", finds(mutant.QuestionNoPromise), func(w *world) {
		put := w.newPut()
		nodes := w.tapNodes()
		nodes[1].reject(sendsNamed)
		held := nodes[2].hold(sendsNamed)
		slow := start(w, func() coord.WriteResult { return w.a.mustSend(put) })
		held.await()
		w.replace()

		// The first transaction of the retry misses the third node, and its question the first node.
		away := nodes[2].reject(on("k", coord.CallPrepareKeys))
		nodes[0].reject(asks)
		question := w.b.count(asks)
		stopped := w.b.hold(func(c *coord.Call) bool { return question.calls.Load() > 0 && !asks(c) })
		retry := start(w, func() coord.WriteResult { return w.b.mustSend(put) })
		stopped.await()
		away.lift()
		held.lift()
		slow()

		acknowledged := w.a.get("k")
		stopped.lift()
		retry()
		w.expectValues(values{"k": acknowledged})
	}},
	{withStamps + "a version is found through a recovery", finds(mutant.RoundsUnnoted), func(w *world) {
		put, nodes := w.strandPut()
		away := nodes[2].reject(on("k", coord.CallPrepareKeys))
		w.a.reject(func(c *coord.Call) bool { return c.Kind != coord.CallPrepareKeys })
		_, _ = w.a.transact(writing(values{"k": "never"})) // Only its promises matter.
		w.a.heal()
		w.Until("the promises are recovered", func() bool { return w.promises() == 0 })
		away.lift()
		w.expectValues(values{"k": "put"})

		w.replace()
		nodes[0].reject(asks)
		w.b.mustSend(put)
		w.expectValues(values{"k": "later"})
	}},
}

func TestWrite_ConditionalWriteTakesOneRoundInALargeCluster(t *testing.T) {
	t.Parallel()
	s := scenario{name: withStamps, script: func(w *world) {
		for i := range 20 {
			req := w.newAppend(fmt.Sprint("k", i))
			expect(w, "the calls for "+req.Key, w.callsOf(func() { w.a.mustChange(req) }), 8)
		}
	}}
	s.run(t, "four nodes", asInProduction)
}

func TestWrite_ConcurrentPutsAreReported(t *testing.T) {
	t.Parallel()
	s := scenario{name: withStamps, script: func(w *world) {
		var conflicts atomic.Int64
		slow := &side{w: w}
		slow.Coordinator = w.AddCoordinator(func(o *engine.Options) {
			slow.install(o)
			o.Events.Conflict = func(_, _ string, _, _ coord.Head) { conflicts.Add(1) }
		})

		held := slow.hold(sendsNamed)
		put := w.newPut()
		first := start(w, func() coord.WriteResult { return slow.mustSend(put) })
		held.await()
		second := w.b.mustSend(w.newPut())
		held.lift()
		expect(w, "the vector clocks", first().Clock.Compare(second.Clock), coord.Concurrent)
		expect(w, "the conflicts", conflicts.Load(), 1)
	}}
	s.run(t, "three nodes", inOneRound)
}

// newPut returns a call that begins now.
func (w *world) newPut() coord.WriteRequest {
	return coord.WriteRequest{
		Tenant: cluster.Tenant, Key: "k", Value: []byte("put"), IdempotencyKey: "once", Stamp: w.stamp(),
	}
}

// newAppend returns a conditional call that begins now.
func (w *world) newAppend(key string) coord.UpdateRequest {
	req := appendingOnce(key)
	req.Stamp = w.stamp()
	return req
}

// send makes an attempt of a put.
func (s *side) send(req coord.WriteRequest) (coord.WriteResult, error) {
	return cluster.AttemptWrite(s.w.Context(), s.Engine(), req)
}

func (s *side) mustSend(req coord.WriteRequest) coord.WriteResult {
	result, err := s.send(req)
	expect(s.w, "the error of the put", err, nil)
	return result
}

func (s *side) mustChange(req coord.UpdateRequest) coord.UpdateResult {
	result, err := s.Engine().Writes.Update(s.w.Context(), coord.Free{}, req)
	expect(s.w, "the error of the conditional write", err, nil)
	return result
}

// heat makes the coordinator take k for a hot key, so that it runs the key's puts as transactions.
func (s *side) heat() {
	for !s.Engine().HotKeys.Hot(cluster.Tenant, "k") {
		s.Engine().HotKeys.Conflict(cluster.Tenant, "k", false)
	}
}

// replace writes k plainly, above all stamps so far.
func (w *world) replace() {
	time.Sleep(5 * time.Millisecond)
	w.b.put("k", "later")
	time.Sleep(5 * time.Millisecond)
}

// expectRetry checks that a further attempt gets the version of the first one, and that k then has a value.
func (w *world) expectRetry(put coord.WriteRequest, first coord.WriteResult, value string) coord.WriteResult {
	retry := w.b.mustSend(put)
	expect(w, "the retry is a duplicate", retry.Duplicate, true)
	expect(w, "the version of the retry", retry.Change, first.Change)
	w.expectValues(values{"k": value})
	return retry
}

// expectUndone checks the retry of a put after an undo of just the moment of its version.
func (w *world) expectUndone(put coord.WriteRequest, first coord.WriteResult) {
	written := first.Change.Timestamp
	undone := coord.StateChange{Undone: &coord.UndonePeriod{From: written, To: written}}
	_, err := w.b.Engine().Tenants.SetTenant(w.Context(), cluster.Tenant, coord.SettingsChange{StateChange: undone})
	w.Must(err)
	_, err = w.b.send(put)
	w.expectFailure("the retry", err, coord.ErrUndone, coord.NotApplied)
}

// expectForgotten checks the retry of a put that a plain write has replaced, after an event that ends its memory.
func (w *world) expectForgotten(forget func(coord.Stamp)) {
	put := w.newPut()
	w.a.mustSend(put)
	w.replace()
	forget(put.Stamp)
	_, err := w.b.send(put)
	w.expectFailure("the retry", err, coord.ErrOutcomeUnknown, coord.InDoubt)
	expect(w, "the stamp is late", errors.Is(err, coord.ErrLateStamp), false)
	w.expectValues(values{"k": "later"})
}

func (w *world) restartAll() {
	for _, n := range w.Nodes() {
		n.Restart()
	}
}

// callsOf counts the calls on keys that a makes for a request.
func (w *world) callsOf(request func()) int64 {
	counted := w.a.count(anyCall)
	defer counted.lift()
	request()
	time.Sleep(moment)
	return counted.calls.Load()
}

// tapNodes returns a tap for the calls that arrive at each node.
func (w *world) tapNodes() (taps []*tap) {
	for _, n := range w.Nodes() {
		t := new(tap)
		n.Intercept(tapped{n.Store(), t})
		taps = append(taps, t)
	}
	return taps
}

// strandPut returns a put whose version has reached the first node, and will never reach another.
func (w *world) strandPut() (coord.WriteRequest, []*tap) {
	put := w.newPut()
	nodes := w.tapNodes()
	nodes[1].reject(sendsNamed)
	nodes[2].reject(sendsNamed)
	_, err := w.a.send(put)
	w.expectFailure("the first attempt", err, coord.ErrNoQuorum, coord.InDoubt)
	return put, nodes
}

// sendsNamed matches the plain writes of named versions.
func sendsNamed(c *coord.Call) bool {
	return c.Kind == coord.CallApply && c.Version.Named().Ballot() == c.Version.Ballot()
}

// asks matches the questions about named versions.
func asks(c *coord.Call) bool { return c.Asks.Exists() }
