package engine_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/coord/idempotency"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/mutant"
)

// beforeUpgrade ends the names of the scenarios whose cluster begins with version 8.
const beforeUpgrade = " across the upgrade"

func TestUpgrade_NodesBeginToDecide(t *testing.T) {
	t.Parallel()
	for _, s := range fenceScenarios {
		s.run(t, s.name, inOneRound)
	}
}

var fenceScenarios = []scenario{
	{"an old attempt pauses" + beforeUpgrade, finds(mutant.OldWayGoesOn), pauseAtEachCall("")},
	{withRecords + "an old attempt pauses" + beforeUpgrade, nil, pauseAtEachCall("")},
	{"an old attempt under a unique index pauses" + beforeUpgrade, nil, func(w *world) {
		w.KeepFirstTermFormat() // The values are no JSON.
		w.declare()
		pauseAtEachCall(cluster.UserPrefix)(w)
	}},
	{"the store answers a conditional write that its key has forgotten" + beforeUpgrade, nil, func(w *world) {
		first := w.writeAndReplace(appendAt, "x", coord.Quorum)
		w.handOver("x")
		w.FinishUpgrade()
		w.a.Idempotency.Set(cluster.Rejected)
		_, err := appendAt(w.a, "x", coord.Quorum)
		w.expectFailure("without the store", err, coord.ErrIdempotencyUnavailable, coord.InDoubt)
		w.a.Idempotency.Set(cluster.Up)
		retry, err := appendAt(w.a, "x", coord.Quorum)
		w.expectRepetition("x", first, retry, err)

		w.Until("the store is no longer read", func() bool { return w.Topology().Idempotency.Previous.ID == "" })
	}},
	{"the store does not acknowledge a write that the nodes have lost" + beforeUpgrade, nil, func(w *world) {
		w.loseWrites(func() {
			for _, kind := range keyedWrites {
				w.handOver(kind.key)
			}
			w.FinishUpgrade()
		})
	}},
	{"an interrupted write that only the store knows keeps its version" + beforeUpgrade, nil, func(w *world) {
		w.leftVersion7(time.Second)
		uncopied := w.a.reject(onRequest())
		_, err := putAt(w.a, "x", coord.Quorum)
		expect(w, "the first attempt lacks a quorum", errors.Is(err, coord.ErrNoQuorum), true)
		uncopied.lift()
		w.a.put("x", "later")
		w.handOver("x")
		w.FinishUpgrade()
		retry, err := putAt(w.a, "x", coord.Quorum)
		w.Must(err)
		expect(w, "the retry is a duplicate", retry.Duplicate, true)
		w.expectValues(values{"x": "later"})
	}},
	{"a write does without records that have copies" + beforeUpgrade, nil, func(w *world) {
		w.leftVersion7(cluster.IdempotencyTTL + time.Minute)
		w.FinishUpgrade()
		w.a.Idempotency.Set(cluster.Rejected)
		w.writeAndReplace(appendAt, "x", coord.Quorum)
	}},
	{"a write needs records that have no copies, until they are given up" + beforeUpgrade, nil, func(w *world) {
		w.leftVersion7(time.Second)
		w.FinishUpgrade()
		w.a.Idempotency.Set(cluster.Rejected)
		_, err := appendAt(w.a, "x", coord.Quorum)
		w.expectFailure("without the store", err, coord.ErrIdempotencyUnavailable, coord.NotApplied)
		expect(w, "the error names the way out", strings.Contains(fmt.Sprint(err), "-discard-records"), true)
		w.a.Idempotency.Set(cluster.Silent)
		_, err = appendAt(w.a, "x", coord.Quorum)
		expect(w, "a write fails while the store is silent", err != nil, true)
		w.expectValues(values{"x": "10"})

		_, _, err = w.a.Engine().Idempotency.Switch(w.Context(), true)
		w.Must(err)
		w.writeAndReplace(appendAt, "x", coord.Quorum)
	}},
	{"a write needs the very store whose records have no copies" + beforeUpgrade, nil, func(w *world) {
		w.leftVersion7(time.Second)
		w.FinishUpgrade()
		fails := func(what string, configure func(*engine.Options)) {
			_, err := appendAt(&side{w: w, Coordinator: w.AddCoordinator(configure)}, "x", coord.Quorum)
			w.expectFailure(what, err, coord.ErrIdempotencyUnavailable, coord.NotApplied)
		}
		elsewhere := func(o *engine.Options) { o.IdempotencyPlace = "another address" }
		fails("without a store", func(o *engine.Options) { o.Responses = nil })
		fails("with another store", elsewhere)

		w.copyRecord(coord.IdempotentRequest{Key: "name", IdempotencyKey: w.Topology().Cluster})
		_, err := appendAt(&side{w: w, Coordinator: w.AddCoordinator(elsewhere)}, "x", coord.Quorum)
		w.Must(err)
	}},
	{"a retry finds its receipt without its seal" + beforeUpgrade, nil, func(w *world) {
		w.KeepFirstTermFormat()
		w.declare()
		w.dropFlag()
		retried := time.UnixMilli(w.Topology().UniqueChanges[0].Retried)
		time.Sleep(retried.Sub(w.a.Engine().Cluster.Clock.Wall()) - 2*time.Second)
		w.retryAcross("fading", func() {
			w.FinishUpgrade()
			time.Sleep(4 * time.Second)
		})
	}},
}

// leftVersion7 lets the topology say that the cluster had version 7 until some time ago.
func (w *world) leftVersion7(ago time.Duration) {
	state := w.a.Engine().Cluster
	w.Must(state.ChangeTopology(w.Context(), func(t *coord.Topology) (coord.TopologyStep, error) {
		next := *t
		next.Version++
		next.NamedFrom = coord.Stamp(state.Clock.Wall().Add(-ago).UnixMilli())
		return coord.TopologyStep{Next: next}, nil
	}))
}

// handOver lets the store of responses have the record of the request "once" on a key, as a real store does.
func (w *world) handOver(key string) {
	tenant, err := w.a.Engine().Tenants.Resolve(w.Context(), cluster.Tenant)
	w.Must(err)
	w.copyRecord(coord.IdempotentRequest{Tenant: tenant.Keyspace, Key: key, IdempotencyKey: "once"})
}

func (w *world) copyRecord(request coord.IdempotentRequest) {
	record, err := w.Records().Reserve(w.Context(), request, coord.Fingerprint{}, coord.AttemptID{1}, time.Second)
	w.Must(err)
	name := idempotency.Hash(&request)
	entry := coord.ResponseEntry{Name: string(name[:]), Value: idempotency.Append(nil, &record)}
	w.Must(w.Responses.Put(w.Context(), []coord.ResponseEntry{entry}))
}

// pausedAttempt is a write whose calls stand still after some have passed.
type pausedAttempt struct {
	passing atomic.Int64 // passing is how many more calls may pass.
	key     string
	send    keyedWriteOf
	await   func() error
	result  coord.UpdateResult
}

// pauses tells to which attempt a call belongs. They begin one after another, so a new key is that of the latest.
type pauses struct {
	latest atomic.Pointer[pausedAttempt]
	byKey  sync.Map
	lifted chan struct{}
}

func (p *pauses) holds(key string) bool {
	attempt, _ := p.byKey.LoadOrStore(key, p.latest.Load())
	return attempt.(*pausedAttempt).passing.Add(-1) < 0
}

// pauseAtEachCall pauses one old attempt of each kind before each of its calls. It then finishes the upgrade, retries,
// writes the key, and lets the attempt go on. The retry sees nothing of the old store.
func pauseAtEachCall(prefix string) func(*world) {
	const calls = 24 // No attempt makes as many.
	return func(w *world) {
		p := &pauses{lifted: make(chan struct{})}
		w.a.pauses.Store(p)
		held := w.a.hold(func(c *coord.Call) bool {
			if c.Round != nil {
				return p.holds(c.Round.Keys[0].Key)
			}
			return p.holds(c.Key)
		})

		var attempts []*pausedAttempt
		for passing := range calls {
			for _, kind := range keyedWrites {
				a := &pausedAttempt{key: fmt.Sprint(prefix, kind.key, passing), send: kind.send}
				a.passing.Store(int64(passing))
				p.latest.Store(a)
				a.await = start(w, func() (err error) {
					a.result, err = a.send(w.a, a.key, coord.Quorum)
					return err
				})
				time.Sleep(10 * time.Millisecond)
				attempts = append(attempts, a)
			}
		}

		w.a.Metadata.Set(cluster.Silent)
		_, _, err := w.b.Engine().FinishUpgrade(w.Context())
		w.Must(err)
		retries := make([]coord.UpdateResult, len(attempts))
		var retrying sync.WaitGroup
		for i, a := range attempts {
			retrying.Go(func() {
				var err error
				retries[i], err = a.send(w.b, a.key, coord.Quorum)
				expect(w, "the error of the retry on "+a.key, err, nil)
				expect(w, "the error of the later write", w.b.update(appending(a.key)), nil)
			})
		}
		retrying.Wait()

		close(p.lifted)
		held.lift()
		for i, a := range attempts {
			expect(w, "the error of the old attempt on "+a.key, a.await(), nil)
			if prefix == "" { // A receipt of cluster version 8 has no version.
				expect(w, "the version of "+a.key, a.result.Change, retries[i].Change)
			}
			want := "++"
			if strings.Contains(a.key, "put") {
				want = "once+"
			}
			w.expectValues(values{a.key: want})
		}
	}
}

// pausedStore is the old store of a coordinator, whose calls count among those of a pausedAttempt.
type pausedStore struct {
	coord.Idempotency
	tap *tap
}

func (s pausedStore) pause(key coord.IdempotentRequest) {
	if p := s.tap.pauses.Load(); p != nil && key.Tenant != "" && p.holds(key.Key) {
		<-p.lifted
	}
}

func (s pausedStore) Reserve(
	ctx context.Context, key coord.IdempotentRequest, fp coord.Fingerprint, attempt coord.AttemptID,
	lease time.Duration,
) (coord.IdempotencyRecord, error) {
	s.pause(key)
	return s.Idempotency.Reserve(ctx, key, fp, attempt, lease)
}

func (s pausedStore) AssignVersion(
	ctx context.Context, key coord.IdempotentRequest, fp coord.Fingerprint, attempt coord.AttemptID, version coord.Head,
	response []byte,
) (coord.IdempotencyRecord, error) {
	s.pause(key)
	return s.Idempotency.AssignVersion(ctx, key, fp, attempt, version, response)
}

func TestUpgrade_FinishWaitsForASwitchOfStores(t *testing.T) {
	withStores(t, []string{"a", "b a"}, func(s *site) {
		refuses := func(advice string) {
			_, _, err := s.Engine().FinishUpgrade(s.Context())
			if !errors.Is(err, coord.ErrUpgradeBlocked) || !strings.Contains(err.Error(), advice) {
				s.Fatalf("the finish returns %v, want a refusal with %q", err, advice)
			}
		}
		s.upgradable = true
		s.restart(0, "b a")
		s.restart(1, "b a")
		refuses("previous_idempotency")
		s.Must(s.change(1, false))
		refuses("-discard-records")
		s.once("during", 0, 1)
		s.awaitOverlap(0)
		s.FinishUpgrade()

		s.restart(1, "another") // From now on, any store will do.
		s.once("after", 0, 1)
		s.Must(s.change(1, false))
		s.Must(s.status(1).IdempotencyRejection)
	})
}
