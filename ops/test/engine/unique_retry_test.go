package engine_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// keyedRequest sends a write of a key under one idempotency key.
type keyedRequest func(s *side, key string, stamp coord.Stamp) error

func keyedPut(s *side, key string, stamp coord.Stamp) error {
	return s.writeUser(coord.WriteRequest{Key: key, Value: []byte("first"), IdempotencyKey: "once", Stamp: stamp})
}

func keyedDelete(s *side, key string, stamp coord.Stamp) error {
	return s.writeUser(coord.WriteRequest{Key: key, IdempotencyKey: "once", Stamp: stamp})
}

func keyedUpdate(s *side, key string, stamp coord.Stamp) error {
	req := appending(key)
	req.IdempotencyKey = "once"
	req.Stamp = stamp
	req.Encode = func(any) []byte { return []byte{} }
	req.Decode = func([]byte) (any, error) { return nil, nil }
	return s.update(req)
}

func (w *world) dropFlag() {
	x := cluster.UniqueNames()
	x.Unique = true
	w.Must(w.a.Engine().Indexes.Delete(w.Context(), x))
}

// setFlag leaves the index as a declaration does that has not checked it yet.
func (w *world) setFlag(s *side) {
	_, err := s.Engine().Indexes.SetUnique(w.Context(), cluster.UniqueNames())
	w.Must(err)
}

// retryAcross sends each kind of write, overwrites its key, and retries it at the other coordinator after a change.
func (w *world) retryAcross(name string, change func()) {
	var retries []func()
	for i, send := range []keyedRequest{keyedPut, keyedDelete, keyedUpdate} {
		key := fmt.Sprint(cluster.UserPrefix, name, i)
		stamp := w.a.Engine().StampTime()
		w.Must(send(w.a, key, stamp))
		w.Must(w.a.writeUser(coord.WriteRequest{Key: key, Value: []byte("later")}))
		retries = append(retries, func() {
			expect(w, "the error of the retry on "+key, send(w.b, key, stamp), nil)
			w.expectValues(values{key: "later"})
		})
	}
	change()
	for _, retry := range retries {
		retry()
	}
}

func inEachStore(t *testing.T, script func(*world)) {
	t.Parallel()
	const afterUpgrade = withStamps + "after an upgrade"
	for _, store := range []string{"in Badger", withRecords, withStamps, afterUpgrade} {
		s := scenario{name: store, script: func(w *world) {
			if store == afterUpgrade {
				w.KeepRecordsAsAfterUpgrade()
			}
			w.KeepFirstTermFormat() // The values are no JSON.
			script(w)
		}}
		s.run(t, store, inOneRound)
	}
}

func TestUnique_RetryIsRecognizedAfterTheFlagHasChanged(t *testing.T) {
	inEachStore(t, func(w *world) {
		w.retryAcross("declared", func() { w.declare() })
		w.retryAcross("dropped", w.dropFlag)
		w.retryAcross("unchecked", func() { w.setFlag(w.b) })
		w.retryAcross("deleted", func() { w.Must(w.a.Engine().Indexes.Delete(w.Context(), cluster.UniqueNames())) })
	})
}

func TestUnique_RetryIsRecognizedAfterTheFlagHasComeAndGone(t *testing.T) {
	inEachStore(t, func(w *world) {
		w.retryAcross("flipped", func() {
			w.declare()
			w.dropFlag()
		})
	})
}

func TestUnique_RetryIsRecognizedWhileADeletionFades(t *testing.T) {
	s := scenario{script: withUniqueNames(func(w *world) {
		w.dropFlag()
		retried := time.UnixMilli(w.Topology().UniqueChanges[0].Retried)
		time.Sleep(retried.Sub(w.a.Engine().Cluster.Clock.Wall()) - 2*time.Second)
		w.retryAcross("fading", func() { time.Sleep(4 * time.Second) })

		commits := w.a.stats().Committed
		w.Must(keyedPut(w.a, ada, 0))
		expect(w, "the transactions of a new write", w.a.stats().Committed-commits, 0)
	})}
	s.run(t, "in Badger", inOneRound)
}

func TestUnique_LevelAllIsNotLoweredAfterADeletion(t *testing.T) {
	s := scenario{script: withUniqueNames(func(w *world) {
		w.dropFlag()
		req := coord.WriteRequest{Key: ada, Level: coord.All}
		w.Must(w.a.writeUser(req))
		req.IdempotencyKey = "once"
		w.expectFailure("the write with a key", w.a.writeUser(req), coord.ErrInvalidRequest, coord.NotApplied)
	})}
	s.run(t, "in Badger", inOneRound)
}

func TestUnique_SlowPlainAttemptMeetsTheSealOfItsRetry(t *testing.T) {
	inEachStore(t, func(w *world) {
		w.Must(w.a.Engine().Indexes.Create(w.Context(), cluster.UniqueNames()))
		stamp := w.a.Engine().StampTime()
		held := w.a.hold(anyCall)
		slow := start(w, func() error { return keyedUpdate(w.a, ada, stamp) })
		held.await()
		w.setFlag(w.b)
		w.Must(keyedUpdate(w.b, ada, stamp))
		held.lift()
		var want error = coord.ErrIdempotencyConflict
		if topology := w.Topology(); topology.NamesVersions(stamp) {
			want = nil // There is no record, so both attempts meet at the receipt.
		}
		if err := slow(); !errors.Is(err, want) {
			w.Errorf("the slow attempt returns %v, want %v", err, want)
		}
		w.expectValues(values{ada: "+"})
	})
}
