package operations_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/fakemeter"
	"github.com/pairdb/coordinator/ops/test/support/frontend"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/lease"
	"github.com/pairdb/coordinator/rpc/entry/listing"
)

// runWithoutTokens is runGuarded for requests without a token, which no revocation keeps from a later tenant.
func runWithoutTokens(t *testing.T, test func(guarded)) {
	runGuarded(t, func(g guarded) {
		g.gate = frontend.New(g.co.Engine(), entry.Options{}).Gate
		test(g)
	})
}

// handOverVisibly is handOver, and returns once the guarded coordinator reads from the new tenant.
func (g guarded) handOverVisibly() {
	g.handOver()
	g.Until("the coordinator knows the new tenant", func() bool {
		found, _ := g.co.Engine().Locks.Read(g.Context(), coord.Free{},
			coord.ReadRequest{Tenant: cluster.Tenant, Key: "k"})
		return string(found.Value) == "new"
	})
}

func (g guarded) wantTenantGone(err error) {
	if !errors.Is(err, coord.ErrTenantNotFound) {
		g.Errorf("the request ends with %v", err)
	}
}

// Two watches are held in the middle of a step. The first then starts a read, and the second finds its result.
func TestGuard_WatchShowsNothingOfALaterTenant(t *testing.T) {
	for name, listingDelay := range map[string]time.Duration{"listed key": 0, "changed key": time.Hour} {
		t.Run(name, func(t *testing.T) {
			runWithoutTokens(t, func(g guarded) {
				proceed := make(chan struct{})
				var watches sync.WaitGroup
				for i := range 2 {
					req := coord.WatchRequest{Tenant: cluster.Tenant}
					meter := &fakemeter.Meter{Delays: func(next coord.Work) time.Duration {
						if next.Names == 0 {
							return 0
						}
						<-proceed
						time.Sleep(time.Duration(i) * time.Second)
						return listingDelay
					}}
					watches.Go(func() {
						g.wantTenantGone(g.co.Engine().Watches.Watch(g.Context(), meter,
							req, func(u coord.WatchUpdate) error {
								for _, k := range u.Keys {
									if string(k.Version.Value) == "new" {
										return errors.New("the watch has sent the later tenant's value")
									}
								}
								return nil
							}))
					})
				}
				time.Sleep(time.Second)
				g.Put("k", "old")
				g.handOverVisibly()
				close(proceed)
				watches.Wait()
			})
		})
	}
}

func TestGuard_ScanDoesNotContinueInALaterTenant(t *testing.T) {
	runWithoutTokens(t, func(g guarded) {
		g.Fill("a", 1001, "old")
		handOver := sync.OnceFunc(g.handOverVisibly)
		g.wantTenantGone(g.serve(entry.Token{}, request{"ScanKeys", func(ctx context.Context, g guarded) error {
			scan := listing.ScanRequest{Range: listing.Range{Tenant: cluster.Tenant}}
			return g.gate.Listings.Scan(ctx, scan, func(coord.KeysPage, string) error {
				handOver()
				return nil
			})
		}}))
	})
}

func TestGuard_FlushDeletesNothingOfALaterTenant(t *testing.T) {
	runWithoutTokens(t, func(g guarded) {
		g.wantTenantGone(g.serve(entry.Token{}, request{"FlushKeys", func(ctx context.Context, g guarded) error {
			_, err := g.gate.Listings.KeysFrom(ctx, cluster.Tenant, 0, "", nil, 10, 0)
			g.Must(err)
			g.handOverVisibly()
			_, err = g.gate.Write(ctx, &entry.KeyRequest{Tenant: cluster.Tenant, Key: "k", Delete: true})
			return err
		}}))
	})
}

// acquiring returns a request for the lease "l".
func acquiring(r lease.Request) request {
	r.Tenant = cluster.Tenant
	r.Name = "l"
	return request{"AcquireLease", func(ctx context.Context, g guarded) error {
		_, err := g.gate.Leases.Acquire(ctx, &r)
		return err
	}}
}

// The watch behind a lease's waiters may be the last to learn that the tenant is gone.
func TestGuard_TenantsWithOneIDShareNoLineForALease(t *testing.T) {
	runWithoutTokens(t, func(g guarded) {
		parts := *g.parts
		parts.Watch = func(
			ctx context.Context, _ coord.Meter, _ coord.WatchRequest, _ func(coord.WatchUpdate) error,
		) error {
			<-ctx.Done()
			return ctx.Err()
		}
		g.gate = frontend.New(g.co.Engine(), entry.Options{Engine: &parts}).Gate

		g.Must(g.serve(entry.Token{}, acquiring(lease.Request{Holder: "former", TTLms: 18_000})))
		var waiter sync.WaitGroup
		waiter.Go(func() {
			g.wantTenantGone(g.serve(entry.Token{}, acquiring(lease.Request{Holder: "waiter", WaitMs: 60_000})))
		})
		defer waiter.Wait()
		time.Sleep(time.Second)

		g.handOverVisibly()
		err := g.serve(entry.Token{}, acquiring(lease.Request{Holder: "later", TTLms: 100, WaitMs: 100}))
		if err != nil {
			g.Errorf("the later tenant does not get its free lease: %v", err)
		}
	})
}
