package engine_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/mutant"
)

// withStamps begins the names of the scenarios whose requests have stamps. The configured store is Badger.
const withStamps = "stamps: "

// dropTime is how long after a request no node may have its stamped key.
const dropTime = 110 * time.Second

var stampScenarios = []scenario{
	{withStamps + "a retry needs no other store, and outlasts the TTL", finds(mutant.AgeEnds), func(w *world) {
		w.a.Idempotency.Set(cluster.Rejected)
		w.b.Idempotency.Set(cluster.Silent)
		stamp := w.firstAttempts()
		time.Sleep(3 * cluster.IdempotencyTTL)
		w.expectStampedDuplicates(stamp)
	}},
	{withStamps + "a last retry meets clocks that are a minute ahead", finds(mutant.ShortLife), func(w *world) {
		stamp := w.firstAttempts()
		w.SetSkew(64 * time.Second)
		time.Sleep(25 * time.Second)
		w.expectStampedDuplicates(stamp)
	}},
	{withStamps + "a rebuild copies the keys", finds(mutant.NotCopied), func(w *world) {
		stamp := w.firstAttempts()
		w.replaceAllDisks()
		w.expectStampedDuplicates(stamp)
	}},
	{withStamps + "a key that is still there is not believed after its end", finds(mutant.TrustsFound), func(w *world) {
		w.refuseToForget(w.Nodes()...)
		stamp := w.firstAttempts()
		time.Sleep(dropTime)
		w.expectLate(stamp)
	}},
	{withStamps + "an attempt is held for three minutes", finds(
		mutant.LateNotApplied, mutant.ReserveReads, mutant.ChecksProposal,
	), func(w *world) {
		stamp := w.firstAttempts()
		time.Sleep(3 * time.Minute)
		w.expectLate(stamp)
	}},
	{withStamps + "an attempt is held, all nodes restart, and all clocks step back", finds(
		mutant.EntryOnly, mutant.ClockFence, mutant.NoPromise, mutant.HorizonInMemory,
	), func(w *world) {
		stamp := w.firstAttempts()
		time.Sleep(3 * time.Minute)
		for _, n := range w.Nodes() {
			n.Restart()
		}
		w.stepBackTo(stamp)
		expect(w, "the time for stamps below the horizon", w.b.Engine().StampTime(), 0)
		w.expectLate(stamp)
	}},
	{withStamps + "a rebuild carries the horizon, but not to other keys", finds(mutant.HorizonStays), func(w *world) {
		stamp := w.firstAttempts()
		time.Sleep(3 * time.Minute)
		w.replaceAllDisks()
		w.stepBackTo(stamp)
		written, err := w.b.Engine().KV.Write(w.Context(), coord.Free{},
			coord.WriteRequest{Tenant: cluster.Tenant, Key: "z"})
		w.Must(err)
		expect(w, "a new version is below the horizon", written.Change.Timestamp < stamp.End(), true)
		w.expectLate(stamp)
	}},
	{withStamps + "a stamp from the future stores nothing", nil, func(w *world) {
		w.expectLate(w.stamp() + 100_000)
		w.expectNoStampedKeys(w.Nodes()...)
		w.firstAttempts()
	}},
	{withStamps + "a late transaction does not stop its batch", nil, func(w *world) {
		var results []func() error
		for i := range coord.Stamp(16) {
			req := stampedTransfer(w.stamp() - i%2*100_000 - i)
			results = append(results, func() error {
				_, err := w.a.transact(req)
				return err
			})
		}
		for i := range results {
			results[i] = start(w, results[i])
		}
		for i, result := range results {
			expect(w, fmt.Sprint("transaction ", i, " is late"), errors.Is(result(), coord.ErrLateStamp), i%2 == 1)
		}
		w.expectValues(values{"x": "2", "y": "18"})
	}},
	{withStamps + "keys go without the metadata store, and with a node down", nil, func(w *world) {
		w.firstAttempts()
		w.a.Metadata.Set(cluster.Silent)
		w.b.Metadata.Set(cluster.Rejected)
		w.Node("n1").Crash()
		time.Sleep(dropTime)
		w.expectNoStampedKeys(w.Nodes()[1:]...)
		w.Node("n1").Start()
		time.Sleep(20 * time.Second)
		w.expectNoStampedKeys(w.Nodes()...)
	}},
	{withStamps + "a tenant without a quorum does not keep a new process from offering its time", nil, func(w *world) {
		_, err := w.a.Engine().Tenants.CreateTenant(w.Context(), coord.TenantSpec{ID: "single", ReplicationFactor: 1})
		w.Must(err)
		w.firstAttempts()
		time.Sleep(15 * time.Second)
		w.Node("n1").Crash()
		w.a.Crash()
		w.a.Start()
		w.stamp()
	}},
	{withStamps + "keys go with a silent node", nil, func(w *world) {
		w.firstAttempts()
		w.Node("n1").SetReach(cluster.Silent)
		time.Sleep(dropTime + 10*time.Second)
		w.expectNoStampedKeys(w.Nodes()[1:]...)
	}},
	{withStamps + "many keys go on full disks", nil, func(w *world) {
		stamp := w.stamp()
		for i := range 600 {
			_, err := stampedRequests["write"](w.a, fmt.Sprint(i), stamp)
			w.Must(err)
		}
		for _, n := range w.Nodes() {
			n.SetFree(0.5)
		}
		time.Sleep(dropTime)
		w.expectNoStampedKeys(w.Nodes()...)
	}},
	{withStamps + "locks go", finds(mutant.KeepsLocks), func(w *world) {
		w.dieBeforeCommit(stampedTransfer(w.stamp()))
		time.Sleep(dropTime)
		w.expectNoStampedKeys(w.Nodes()...)
	}},
	{withStamps + "keys stay until majorities have promised", finds(mutant.DropsAtOnce), func(w *world) {
		w.firstAttempts()
		w.refuseToForget(w.Nodes()[:2]...)
		w.expectKeysStay()
	}},
	{
		withStamps + "keys go during a migration, once both rings have promised", finds(mutant.OldRingOnly),
		func(w *world) {
			w.firstAttempts()
			for _, n := range w.Nodes() {
				n.Intercept(cluster.OnlyCatalog{Replica: n.Store()})
			}
			m := w.Resize(2)
			w.AwaitStatus(m, coord.MigrationInProgress)
			n1 := w.Node("n1")
			w.refuseToForget(n1)
			w.expectKeysStay()
			n1.Intercept(n1.Store())
			time.Sleep(15 * time.Second)
			w.expectNoStampedKeys(w.Nodes()...)
			w.AwaitStatus(m, coord.MigrationInProgress)
		},
	},
	{withStamps + "a node promises only at its epoch, and before it drops", finds(
		mutant.AnyEpoch, mutant.DropsAboveHorizon,
	), func(w *world) {
		end := w.firstAttempts().End()
		epoch := w.Topology().Epoch
		node := w.Node("n1").Store()
		_, err := coord.Ask(w.Context(), node, coord.Header{Epoch: epoch - 1}, coord.ForgetRequest{Raise: end - 1})
		expect(w, "an old epoch is rejected", errors.As(err, new(*coord.StaleRingError)), true)
		held, err := coord.Ask(w.Context(), node, coord.Header{Epoch: epoch}, coord.ForgetRequest{Drop: end})
		w.Must(err)
		expect(w, "the horizon", held.Horizon, end)
	}},
	{withStamps + "a late unlock fences the retries", finds(mutant.SkipsLateUnlock), func(w *world) {
		w.refuseToForget(w.Nodes()...)
		stamp := w.stamp()
		w.a.mustTransact(afterCheck(stampedTransfer(stamp), func() { w.SetSkew(3 * time.Minute) }))
		time.Sleep(moment)
		w.stepBackTo(stamp)
		_, err := w.b.transact(stampedTransfer(stamp))
		w.expectFailure("the retry", err, coord.ErrLateStamp, coord.InDoubt)
		w.expectValues(values{"x": "9", "y": "11"})
	}},
	{withStamps + "a commit is finished after its receipt was dropped", finds(mutant.FencesUnlock), func(w *world) {
		w.dieAfterCommit(stampedTransfer(w.stamp()))
		w.a.Crash()
		w.b.reject(anyCall)
		time.Sleep(dropTime)
		w.b.heal()
		w.Until("the record of the commit is deleted", func() bool {
			for _, n := range w.Nodes() {
				for _, item := range n.Contents() {
					if coord.IsRecordKey(item.Position.Key) && !item.Head.Tombstone {
						return false
					}
				}
			}
			return true
		})
		w.expectValues(values{"x": "9", "y": "11"})
		w.expectNoStampedKeys(w.Nodes()...)
	}},
	{withStamps + "a counter stays exact through kills, a migration, and clocks a minute apart", nil, func(w *world) {
		w.Node("n1").SetSkew(30 * time.Second)
		w.Node("n2").SetSkew(-30 * time.Second)
		stamp := w.stamp()
		began := time.Now()
		var calls atomic.Int64
		for range 4 {
			w.Client(time.Second, func() {
				req := keyed(transfer(), fmt.Sprint(calls.Add(1)))
				req.Stamp = stamp + coord.Stamp(time.Since(began).Milliseconds())
				for _, s := range []*side{w.a, w.b} { // The first response counts as lost.
					s.insist(req)
				}
			})
		}
		m := w.Add(w.NewNode())
		for i := range 12 {
			w.Coordinators[i%2].Crash()
			w.Nodes()[i%4].Restart()
			w.Coordinators[i%2].Start()
			time.Sleep(10 * time.Second)
		}
		w.Await(m)
		w.Stop()
		w.expectValues(values{"y": fmt.Sprint(10 + calls.Load())})
	}},
	{"a short tombstone grace rules out stamps", nil, func(w *world) {
		expect(w, "the time", w.a.Engine().StampTime(), 0)
		for kind, send := range stampedRequests {
			_, err := send(w.a, kind, coord.Stamp(time.Now().UnixMilli()))
			expect(w, "the "+kind+" is invalid", errors.Is(err, coord.ErrInvalidRequest), true)
		}
	}},
}

// insist repeats a transaction as a client library does, and fails the scenario without a success.
func (s *side) insist(req coord.TransactionRequest) {
	for giveUp := time.Now().Add(10 * time.Second); ; time.Sleep(moment) {
		err := s.Call(s.w.Context(), func(ctx context.Context, e *engine.Coordinator) error {
			_, err := e.Transactions.Transact(ctx, coord.Free{}, req)
			return err
		})
		if err == nil || errors.Is(err, coord.ErrOutcomeUnknown) || time.Now().After(giveUp) {
			expect(s.w, "the error of call "+req.IdempotencyKey, err, nil)
			return
		}
	}
}

func stampedTransfer(stamp coord.Stamp) coord.TransactionRequest {
	req := keyed(transfer(), "once")
	req.Stamp = stamp
	return req
}

// stampedRequests are like keyedRequests.
var stampedRequests = map[string]func(s *side, key string, stamp coord.Stamp) (duplicate bool, _ error){
	"write": func(s *side, key string, stamp coord.Stamp) (bool, error) {
		req := writeOnce(key)
		req.Stamp = stamp
		result, err := s.Engine().KV.Write(s.w.Context(), coord.Free{}, req)
		return result.Duplicate, err
	},
	"conditional write": func(s *side, key string, stamp coord.Stamp) (bool, error) {
		req := appendingOnce(key)
		req.Stamp = stamp
		result, err := s.Engine().Writes.Update(s.w.Context(), coord.Free{}, req)
		return result.Duplicate, err
	},
	"transaction that locks late": func(s *side, key string, stamp coord.Stamp) (bool, error) {
		req := keyed(writing(values{key: "v"}), key)
		req.Stamp = stamp
		req.LockLate = true
		result, err := s.Engine().Transactions.Transact(s.w.Context(), coord.Free{}, req)
		return result.Duplicate, err
	},
}

func (w *world) stamp() coord.Stamp {
	w.Until("the coordinator offers its time", func() bool { return w.a.Engine().StampTime() != 0 })
	return w.a.Engine().StampTime()
}

// firstAttempts sends one request of each kind through a, and returns their stamp. It then deletes their keys.
func (w *world) firstAttempts() coord.Stamp {
	stamp := w.stamp()
	for kind, send := range stampedRequests {
		duplicate, err := send(w.a, kind, stamp)
		w.Must(err)
		expect(w, "the first "+kind+" is a duplicate", duplicate, false)
		time.Sleep(moment)
		w.a.put(kind, "")
	}
	return stamp
}

func (w *world) expectStampedDuplicates(stamp coord.Stamp) {
	for kind, send := range stampedRequests {
		duplicate, err := send(w.b, kind, stamp)
		w.Must(err)
		expect(w, "the second "+kind+" is a duplicate", duplicate, true)
		w.expectValues(values{kind: ""})
	}
}

func (w *world) expectLate(stamp coord.Stamp) {
	limited := writeOnce("write")
	limited.Stamp = stamp
	limited.Rejection = errors.New("the quota is full")
	_, err := w.b.Engine().KV.Write(w.Context(), coord.Free{}, limited)
	w.expectFailure("a late write beyond a limit", err, coord.ErrLateStamp, coord.InDoubt)
	for kind, send := range stampedRequests {
		_, err := send(w.b, kind, stamp)
		w.expectFailure("a late "+kind, err, coord.ErrLateStamp, coord.InDoubt)
		w.expectValues(values{kind: ""})
	}
}

func (w *world) expectNoStampedKeys(nodes ...*cluster.Node) {
	for _, n := range nodes {
		expect(w, "the stamped keys of "+n.ID, n.StampedKeys(), 0)
	}
}

func (w *world) expectKeysStay() {
	time.Sleep(dropTime + 15*time.Second)
	copies := 0
	for _, n := range w.Nodes() {
		copies += n.StampedKeys()
	}
	expect(w, "the copies of stamped keys", copies, 3*len(stampedRequests))
}

func (w *world) replaceAllDisks() {
	for _, n := range w.Nodes() {
		n.LoseDisk()
		w.Await(w.Add(n))
	}
}

// stepBackTo sets all clocks to a stamp, and restarts b, so that b remembers no higher timestamp.
func (w *world) stepBackTo(stamp coord.Stamp) {
	w.SetSkew(time.Until(time.UnixMilli(int64(stamp))))
	w.b.Crash()
	w.b.Start()
	time.Sleep(6 * time.Second)
}

func (w *world) refuseToForget(nodes ...*cluster.Node) {
	w.stamp()
	for _, n := range nodes {
		n.Intercept(unforgetting{n.Store()})
	}
}

type unforgetting struct{ coord.Replica }

func (r unforgetting) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	if _, ok := req.(coord.ForgetRequest); ok {
		return nil, coord.ErrReplicaRejected
	}
	return r.Replica.Ask(ctx, h, req)
}
