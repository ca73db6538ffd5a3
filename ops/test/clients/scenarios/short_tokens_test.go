//go:build soak

package scenarios

import (
	"context"
	"flag"
	"fmt"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/ops/test/internal/drivers"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
)

var shortTokensFor = flag.Duration("short-tokens", 2*time.Minute, "how long TestShortTokens runs")

const shortLifetime = 15 * time.Second

// No call fails, and watches, leases and waits go on, although tokens last 15 s and the token function fails at times.
func TestShortTokens(t *testing.T) {
	clients := startDrivers(t)
	c := harness.StartCluster(t, harness.Shape{Coordinators: 2, Nodes: 3, HTTP: true})
	newGroup(t, c, clients, "short tokens").each(t, shortTokens)
}

func shortTokens(t *testing.T, s *session) {
	must.Succeed(t, s.issueToken(time.Now().Add(shortLifetime)))
	s.reconnect(t)
	var issuing sync.WaitGroup
	issuing.Go(func() { s.issueShortTokens(t.Context(), t) })
	t.Cleanup(issuing.Wait)

	const leaseTTL = 45 * time.Second
	taken, err := s.observer.Lease(t.Context(), client.LeaseRequest{Tenant: s.tenant, Name: "taken", TTL: leaseTTL})
	must.Succeed(t, err)
	held := s.start(drivers.Request{Op: "lease", Key: "held", Millis: leaseTTL.Milliseconds()}, 2)
	must.Succeed(t, next(held).Err())
	waiting := s.start(drivers.Request{Op: "lease", Key: "taken", Millis: leaseTTL.Milliseconds()}, 1)
	w := s.watch(counter)

	var calls, failed int
	count := func(op string, r drivers.Reply) {
		calls++
		if r.Err() != nil {
			failed++
			t.Errorf("%s: %s: %v", time.Now().Format(time.TimeOnly), op, r.Err())
		}
	}
	for began := time.Now(); time.Since(began) < *shortTokensFor; time.Sleep(2 * time.Second) {
		key := fmt.Sprint("key/", calls, "/")
		count("increment", s.increment())
		for _, r := range []drivers.Request{
			{Op: "create", Key: key, Value: "v"}, {Op: "stat", Key: key}, {Op: "commit", Key: key, Value: "clear"},
		} {
			count(r.Op, next(s.start(r, 1)))
		}
		select {
		case r := <-held:
			t.Fatalf("the lease was lost after %v: %+v", time.Since(began), r)
		case r := <-waiting:
			t.Fatalf("the wait ended after %v: %+v", time.Since(began), r)
		default:
		}
	}
	t.Logf("%d of %d calls failed in %v", failed, calls, *shortTokensFor)

	must.Succeed(t, w.await(t, counter, s.checkCounters(t)))
	if !s.do(t, drivers.Request{Op: "held"}).Held {
		t.Error("the lease is no longer held")
	}
	must.Succeed(t, taken.Release())
	must.Succeed(t, next(waiting).Err())
}

// issueShortTokens renews the token each second. The token function fails while the file is missing: for 3 s, which
// the old token outlasts, and in every fifth round for 16 s, which no token outlasts.
func (s *session) issueShortTokens(ctx context.Context, t *testing.T) {
	for round := 0; ctx.Err() == nil; round++ {
		for range 14 {
			if err := s.issueToken(time.Now().Add(shortLifetime)); err != nil {
				t.Error(err)
			}
			backoff.Sleep(ctx, time.Second)
		}

		outage := 3 * time.Second
		if round%5 == 0 {
			outage = shortLifetime + time.Second
		}
		if err := os.Remove(s.tokenFile); err != nil {
			t.Error(err)
		}
		backoff.Sleep(ctx, outage)
	}

	// The client needs a token to release its leases when it is closed.
	if err := s.issueToken(time.Now().Add(time.Hour)); err != nil {
		t.Error(err)
	}
}
