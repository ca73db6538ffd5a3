package engine_test

import (
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

const largeBytes = 16 * coord.ShortValueBytes

// slowLink is a replica to and from which a large value takes a while. Other messages pass the value.
type slowLink struct {
	coord.Replica
	*transfers
}

type transfers struct {
	takes         time.Duration
	sent, fetched atomic.Int64
}

func (l slowLink) Do(call *coord.Call) {
	l.carry(call.Version.Value, &l.sent)
	caller := call.Caller
	done := make(finishedCall, 1)
	call.Caller = done
	l.Replica.Do(call)
	<-done
	if call.Kind == coord.CallRead {
		l.carry(call.Held.Value, &l.fetched)
	}
	caller.Done(call)
}

func (l slowLink) carry(value []byte, count *atomic.Int64) {
	if len(value) >= largeBytes {
		count.Add(1)
		time.Sleep(l.takes)
	}
}

// slowDown stores a large value under the key k, and then makes each transfer of such a value take a while.
func slowDown(t *testing.T, c *cluster.Cluster, takes time.Duration) *transfers {
	put(t, c.Engine(), "k", strings.Repeat("v", largeBytes), coord.Quorum)
	time.Sleep(time.Millisecond)
	all := &transfers{takes: takes}
	for _, n := range c.Nodes() {
		n.Intercept(slowLink{n.Store(), all})
	}
	return all
}

func grow(found coord.State, _ time.Time) (coord.Mutation, any) {
	return coord.Mutation{Kind: coord.MutationSet, Value: append([]byte("+"), found.Value...)}, nil
}

func growLarge(t *testing.T, e *engine.Coordinator, idempotencyKey string) error {
	req := coord.UpdateRequest{Tenant: cluster.Tenant, Key: "k", Update: grow, NeedsValue: true}
	req.IdempotencyKey = idempotencyKey
	if idempotencyKey != "" {
		req.Cost = coord.MaxValueBytes // A smaller request would run as a transaction.
	}
	req.Encode = func(any) []byte { return []byte("grown") }
	req.Decode = func([]byte) (any, error) { return nil, nil }
	_, err := e.Writes.Update(t.Context(), coord.Free{}, req)
	return err
}

func TestKV_LoneClientOnSlowLinks(t *testing.T) {
	for name, tc := range map[string]struct {
		takes          time.Duration
		idempotencyKey string
		fetches        int64
	}{
		"longer than a round":    {takes: 80 * time.Millisecond, fetches: 1},
		"longer than every wait": {takes: 2 * time.Second, fetches: 2},
		"with a record":          {takes: 1500 * time.Millisecond, idempotencyKey: "once", fetches: 2},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T) {
				c := newCluster(t, 3)
				e := start(c, nil)
				all := slowDown(t, c, tc.takes)
				if err := growLarge(t, e, tc.idempotencyKey); err != nil {
					t.Fatal(err)
				}
				if fetched, sent := all.fetched.Swap(0), all.sent.Load(); fetched != tc.fetches || sent != 3 {
					t.Errorf("%d fetches and %d sends of the value, want %d and 3", fetched, sent, tc.fetches)
				}
				value, err := get(t, e, "k", coord.Quorum)
				if len(value) != largeBytes+1 || all.fetched.Load() > 2 {
					t.Errorf("a read returns %d bytes after %d fetches: %v", len(value), all.fetched.Load(), err)
				}
				put(t, e, "k", value, coord.All)
			})
		})
	}
}

func TestKV_FetchBeyondTheDeadlineIsNoContention(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		e := start(c, nil)
		slowDown(t, c, 6*time.Second)
		if err := growLarge(t, e, ""); !errors.Is(err, coord.ErrNoQuorum) || outcome(err) != coord.NotApplied {
			t.Errorf("got %v, want a missing quorum without an effect", err)
		}
	})
}

func TestKV_CompetingClientsOnSlowLinks(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		engines := []*engine.Coordinator{start(c, nil), start(c, nil), start(c, nil)}
		slowDown(t, c, 150*time.Millisecond)
		var clients sync.WaitGroup
		for _, e := range engines {
			clients.Go(func() {
				if err := growLarge(t, e, ""); err != nil {
					t.Error(err)
				}
			})
		}
		clients.Wait()
		if value, err := get(t, engines[0], "k", coord.Quorum); len(value) != largeBytes+len(engines) {
			t.Errorf("the value has grown by %d bytes, want %d: %v", len(value)-largeBytes, len(engines), err)
		}
	})
}

func TestHandoff_HintIsReplayedOnASlowLink(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		e := startHinted(c, nil)
		n := c.Node("n3")
		n.SetReach(cluster.Rejected)
		put(t, e, "k", strings.Repeat("v", 1<<20), coord.Quorum)
		n.Intercept(slowLink{n.Store(), &transfers{takes: 3500 * time.Millisecond}})
		n.SetReach(cluster.Up)
		must.Eventually(t, "the hint is replayed", func() bool { return e.Counters().HintsReplayed > 0 })
	})
}

func TestKV_TransactionOnSlowLinks(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		e := start(c, nil)
		slowDown(t, c, 500*time.Millisecond)
		req := coord.TransactionRequest{Tenant: cluster.Tenant, Writes: []string{"k", "copy"}}
		req.Run = func(view coord.ReadView) (map[string]coord.Mutation, any, error) {
			found, _ := view.Get("k")
			next, _ := grow(found, view.Now)
			return map[string]coord.Mutation{"k": next, "copy": next}, nil, nil
		}
		if _, err := e.Transactions.Transact(t.Context(), coord.Free{}, req); err != nil {
			t.Fatal(err)
		}
		if value, err := get(t, e, "copy", coord.Quorum); len(value) != largeBytes+1 {
			t.Errorf("the copy has %d bytes: %v", len(value), err)
		}
	})
}
