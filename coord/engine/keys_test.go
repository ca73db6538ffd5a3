package engine_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

func TestKV_SequentialWritesCountUp(t *testing.T) {
	run(t, func(t *testing.T) {
		e := start(newCluster(t, 3), nil)
		for i := range 10 {
			r := put(t, e, "k", fmt.Sprint(i), coord.Quorum)
			want := fmt.Sprintf("{c1:%d}", i+1)
			if r.Clock.String() != want || r.Replicas != 2 || r.Level != coord.Quorum {
				t.Errorf("write %d: %v, %d replicas at %v; want %s, 2 at quorum", i, r.Clock, r.Replicas, r.Level, want)
			}
		}
	})
}

func TestKV_ConcurrentWritesOfOneKey(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		e := start(c, nil)
		clocks := make([]string, 100)
		var all sync.WaitGroup
		for i := range clocks {
			all.Go(func() {
				clocks[i] = put(t, e, "hot", fmt.Sprint(i), coord.All).Clock.String()
			})
		}
		all.Wait()
		different := map[string]bool{}
		for _, clock := range clocks {
			different[clock] = true
		}
		if len(different) != len(clocks) {
			t.Errorf("%d writes made %d versions", len(clocks), len(different))
		}
		first := held(t, c.Node("n1"), "hot")
		for _, n := range c.Nodes() {
			if h := held(t, n, "hot"); h.Compare(&first) != 0 || !h.Exists() {
				t.Errorf("%s holds %v, n1 holds %v", n.ID, &h, &first)
			}
		}
	})
}

func TestKV_IdempotentWriteThroughTwoCoordinators(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		engines := []*engine.Coordinator{start(c, nil), start(c, nil)}
		results := make([]coord.WriteResult, 64)
		var all sync.WaitGroup
		for i := range results {
			all.Go(func() {
				var err error
				results[i], err = engines[i%2].KV.Write(t.Context(), coord.Free{}, coord.WriteRequest{
					Tenant: cluster.Tenant, Key: "order", Value: []byte("paid"), IdempotencyKey: "k1",
				})
				if err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		first := 0
		for _, r := range results {
			if r.Clock.String() != results[0].Clock.String() {
				t.Errorf("one request got %v, another %v", results[0].Clock, r.Clock)
			}
			if !r.Duplicate {
				first++
			}
		}
		if first != 1 {
			t.Errorf("%d of 64 requests say they were the first", first)
		}
		_, err := engines[0].KV.Write(t.Context(), coord.Free{}, coord.WriteRequest{
			Tenant: cluster.Tenant, Key: "order", Value: []byte("void"), IdempotencyKey: "k1",
		})
		if !errors.Is(err, coord.ErrIdempotencyConflict) || outcome(err) != coord.NotApplied {
			t.Errorf("another value under the same key: %v", err)
		}
	})
}

func TestKV_NodesDown(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		e := start(c, nil)
		put(t, e, "k", "v", coord.All)

		c.Node("n2").SetReach(cluster.Rejected)
		put(t, e, "k", "w", coord.Quorum)
		if v, err := get(t, e, "k", coord.Quorum); v != "w" || err != nil {
			t.Errorf("read %q, %v", v, err)
		}
		if _, err := get(t, e, "absent", coord.Quorum); !errors.Is(err, coord.ErrKeyNotFound) {
			t.Errorf("absent key: %v", err)
		}
		_, err := e.KV.Write(t.Context(), coord.Free{},
			coord.WriteRequest{Tenant: cluster.Tenant, Key: "k", Level: coord.All})
		var q *coord.QuorumError
		if !errors.As(err, &q) || outcome(err) != coord.NotApplied || len(q.Replicas) != 1 ||
			q.Replicas[0].Node != "n2" {
			t.Errorf("all with n2 down: %v", err)
		}
		c.Node("n3").SetReach(cluster.Rejected)
		if _, err := get(t, e, "k", coord.Quorum); !errors.Is(err, coord.ErrNoQuorum) {
			t.Errorf("quorum read with two down: %v", err)
		}
		if v, err := get(t, e, "k", coord.One); v != "w" || err != nil {
			t.Errorf("read at one with two down: %q, %v", v, err)
		}
		c.Node("n2").SetReach(cluster.Up)
		c.Node("n3").SetReach(cluster.Up)
		if v, err := get(t, e, "k", coord.All); v != "w" || err != nil {
			t.Errorf("after recovery: %q, %v", v, err)
		}
	})
}

// A client that leaves gets the known result at once. The write continues.
func TestKV_CancelledWriteIsNotApplied(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		e := start(c, nil)
		release := hold(t, c.Nodes()...)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		defer cancel()
		_, err := e.KV.Write(ctx, coord.Free{},
			coord.WriteRequest{Tenant: cluster.Tenant, Key: "early", Value: []byte("v")})
		if !errors.Is(err, coord.ErrDeadlineExceeded) || outcome(err) != coord.NotApplied {
			t.Errorf("left while clocks were read: %v, outcome %v", err, outcome(err))
		}
		release()
		if _, err := get(t, e, "early", coord.All); !errors.Is(err, coord.ErrKeyNotFound) {
			t.Errorf("a write that was not applied: %v", err)
		}
	})
}

func TestEngine_CloseWaitsForOperations(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		e := start(c, nil)
		hold(t, c.Node("n1"))
		put(t, e, "k", "v", coord.Quorum) // its third call is still in flight
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		defer cancel()
		if err := e.Close(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Close with a call out: %v", err)
		}
		if _, err := get(t, e, "k", coord.Quorum); !errors.Is(err, coord.ErrShuttingDown) {
			t.Errorf("read after Close: %v", err)
		}
	})
}

func TestKV_ValuesOfAllKinds(t *testing.T) {
	run(t, func(t *testing.T) {
		e := start(newCluster(t, 3), nil)
		big := bytes.Repeat([]byte{0, 255, '\n', 128}, 10<<20/4)
		for name, value := range map[string][]byte{"empty": {}, "binary": {0, 1, 255}, "big": big} {
			_, err := e.KV.Write(t.Context(), coord.Free{}, coord.WriteRequest{
				Tenant: cluster.Tenant, Key: name, Value: value, Level: coord.All,
			})
			if err != nil {
				t.Fatal(err)
			}
			r, err := e.Locks.Read(t.Context(), coord.Free{},
				coord.ReadRequest{Tenant: cluster.Tenant, Key: name})
			if err != nil || !bytes.Equal(r.Value, value) {
				t.Errorf("%s: %d bytes, %v", name, len(r.Value), err)
			}
		}
	})
}
