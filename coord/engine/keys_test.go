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
)

func TestSequentialWritesCountUp(t *testing.T) {
	c := newCluster(t, 3).start(t, "c1", nil)
	for i := range 10 {
		r := put(t, c, "k", fmt.Sprint(i), coord.Quorum)
		if want := fmt.Sprintf("{c1:%d}", i+1); r.Clock.String() != want || r.Replicas != 2 || r.Level != coord.Quorum {
			t.Errorf("write %d: %v, %d replicas at %v; want %s, 2 at quorum", i, r.Clock, r.Replicas, r.Level, want)
		}
	}
}

func TestConcurrentWritesOfOneKey(t *testing.T) {
	cluster := newCluster(t, 3)
	c := cluster.start(t, "c1", nil)
	clocks := make([]string, 100)
	var all sync.WaitGroup
	for i := range clocks {
		all.Go(func() {
			clocks[i] = put(t, c, "hot", fmt.Sprint(i), coord.All).Clock.String()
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
	first := held(t, cluster.nodes["storage-1"], "hot")
	for id, n := range cluster.nodes {
		if h := held(t, n, "hot"); h.Compare(&first) != 0 || !h.Exists() {
			t.Errorf("%s holds %v, storage-1 holds %v", id, &h, &first)
		}
	}
}

func TestKeyedWriteThroughTwoCoordinators(t *testing.T) {
	cluster := newCluster(t, 3)
	engines := []*engine.Coordinator{cluster.start(t, "c1", nil), cluster.start(t, "c2", nil)}
	results := make([]coord.WriteResult, 64)
	var all sync.WaitGroup
	for i := range results {
		all.Go(func() {
			var err error
			results[i], err = engines[i%2].Write(t.Context(), coord.WriteRequest{Tenant: "shop", Key: "order", Value: []byte("paid"), IdempotencyKey: "k1"})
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
	_, err := engines[0].Write(t.Context(), coord.WriteRequest{Tenant: "shop", Key: "order", Value: []byte("void"), IdempotencyKey: "k1"})
	if !errors.Is(err, coord.ErrIdempotencyConflict) || outcome(err) != coord.NotApplied {
		t.Errorf("another value under the same key: %v", err)
	}
}

func TestNodesDown(t *testing.T) {
	cluster := newCluster(t, 3)
	c := cluster.start(t, "c1", nil)
	refused := errors.New("connection refused")
	put(t, c, "k", "v", coord.All)

	cluster.nodes["storage-2"].down.Store(&refused)
	put(t, c, "k", "w", coord.Quorum)
	if v, err := get(t, c, "k", coord.Quorum); v != "w" || err != nil {
		t.Errorf("read %q, %v", v, err)
	}
	if _, err := get(t, c, "absent", coord.Quorum); !errors.Is(err, coord.ErrKeyNotFound) {
		t.Errorf("absent key: %v", err)
	}
	_, err := c.Write(t.Context(), coord.WriteRequest{Tenant: "shop", Key: "k", Level: coord.All})
	var q *coord.QuorumError
	if !errors.As(err, &q) || outcome(err) != coord.NotApplied || len(q.Replicas) != 1 || q.Replicas[0].Node != "storage-2" {
		t.Errorf("all with storage-2 down: %v", err)
	}
	cluster.nodes["storage-3"].down.Store(&refused)
	if _, err := get(t, c, "k", coord.Quorum); !errors.Is(err, coord.ErrNoQuorum) {
		t.Errorf("quorum read with two down: %v", err)
	}
	if v, err := get(t, c, "k", coord.One); v != "w" || err != nil {
		t.Errorf("read at one with two down: %q, %v", v, err)
	}
	cluster.nodes["storage-2"].down.Store(nil)
	cluster.nodes["storage-3"].down.Store(nil)
	if v, err := get(t, c, "k", coord.All); v != "w" || err != nil {
		t.Errorf("after recovery: %q, %v", v, err)
	}
}

// Requests succeed while a node does not respond at all.
func TestFrozenNode(t *testing.T) {
	cluster := newCluster(t, 3)
	c := cluster.start(t, "c1", nil)
	put(t, c, "k", "v", coord.All)
	frozen := cluster.nodes["storage-1"]
	frozen.hold()
	for i := range 20 {
		put(t, c, fmt.Sprint(i), "v", coord.Quorum)
		if v, err := get(t, c, "k", coord.Quorum); v != "v" || err != nil {
			t.Errorf("read %q, %v", v, err)
		}
	}
	frozen.release()
}

// A client that leaves gets the known result at once. The write continues.
func TestClientGoesAway(t *testing.T) {
	cluster := newCluster(t, 3)
	c := cluster.start(t, "c1", nil)
	for _, n := range cluster.nodes {
		n.hold()
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	_, err := c.Write(ctx, coord.WriteRequest{Tenant: "shop", Key: "early", Value: []byte("v")})
	if !errors.Is(err, coord.ErrDeadlineExceeded) || outcome(err) != coord.NotApplied {
		t.Errorf("left while clocks were read: %v, outcome %v", err, outcome(err))
	}
	for _, n := range cluster.nodes {
		n.release()
	}
	if _, err := get(t, c, "early", coord.All); !errors.Is(err, coord.ErrKeyNotFound) {
		t.Errorf("a write that was not applied: %v", err)
	}
}

func TestCloseWaitsForOperations(t *testing.T) {
	cluster := newCluster(t, 3)
	c := cluster.start(t, "c1", nil)
	cluster.nodes["storage-1"].hold()
	put(t, c, "k", "v", coord.Quorum) // its third call is still in flight
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	closed := make(chan error, 1)
	go func() { closed <- c.Close(ctx) }()
	if err := <-closed; !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Close with a call out: %v", err)
	}
	if _, err := get(t, c, "k", coord.Quorum); !errors.Is(err, coord.ErrShuttingDown) {
		t.Errorf("read after Close: %v", err)
	}
	cluster.nodes["storage-1"].release()
}

func TestValuesOfAllKinds(t *testing.T) {
	c := newCluster(t, 3).start(t, "c1", nil)
	big := bytes.Repeat([]byte{0, 255, '\n', 128}, 10<<20/4)
	for name, value := range map[string][]byte{"empty": {}, "binary": {0, 1, 255}, "big": big} {
		if _, err := c.Write(t.Context(), coord.WriteRequest{Tenant: "shop", Key: name, Value: value, Level: coord.All}); err != nil {
			t.Fatal(err)
		}
		r, err := c.Read(t.Context(), coord.ReadRequest{Tenant: "shop", Key: name})
		if err != nil || !bytes.Equal(r.Value, value) {
			t.Errorf("%s: %d bytes, %v", name, len(r.Value), err)
		}
	}
}
