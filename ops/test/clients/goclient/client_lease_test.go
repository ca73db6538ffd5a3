package goclient

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/coord"
	realengine "github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/rpc/client"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
)

func TestLeaseWithoutTime(t *testing.T) {
	address, _ := serve(t, newEngine(t), "", nil)
	c := dial(t, address, client.Options{})
	_, err := c.Lease(testContext(t), client.LeaseRequest{Name: "n", TTL: time.Second, Margin: time.Second})
	if !errors.Is(err, client.ErrInvalidRequest) {
		t.Error(err)
	}
}

func TestLeaseIsRenewed(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, _ *engine, c *client.Client) {
		const ttl = time.Second
		ctx := testContext(t)
		lease, err := c.Lease(ctx, client.LeaseRequest{Name: "n", TTL: ttl})
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * ttl)
		if _, err := c.Lease(ctx, client.LeaseRequest{Name: "n"}); !errors.Is(err, client.ErrLeaseHeld) {
			t.Errorf("another holder: %v", err)
		}
		if err := lease.Release(); err != nil {
			t.Error(err)
		}
		if cause := context.Cause(lease.Context()); cause != context.Canceled {
			t.Errorf("the context ended because of %v", cause)
		}
		next, err := c.Lease(ctx, client.LeaseRequest{Name: "n"})
		if err != nil || next.Token() <= lease.Token() {
			t.Fatalf("%v, %v", next, err)
		}
		if err := next.Release(); err != nil {
			t.Error(err)
		}
	})
}

// dropLease deletes the record of a lease behind its holder's back, and reports whether there was one.
func dropLease(t *testing.T, e *engine, name string) (held bool) {
	t.Helper()
	result, err := e.Coordinator.Writes.Update(t.Context(), coord.Free{}, coord.UpdateRequest{
		Tenant: e.tenant, Key: name, Lease: true,
		Update: func(found coord.State, _ time.Time) (coord.Mutation, any) {
			return coord.Mutation{Kind: coord.MutationDelete}, found.Exists
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	return result.Response.(bool)
}

// failWith makes all operations fail with err, or work again if it is nil.
func (e *engine) failWith(err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.before = func(bool, bool, string) error { return err }
}

var errOutage = &coord.WriteError{Outcome: coord.InDoubt, Err: coord.ErrNoQuorum}

func TestLostLeaseSaysWhy(t *testing.T) {
	for why, lose := range map[error]func(*testing.T, *engine, *client.Client){
		client.ErrConditionNotMet: func(t *testing.T, e *engine, _ *client.Client) {
			if !dropLease(t, e, "n") {
				t.Fatal("the lease has no record")
			}
		},
		client.ErrLeaseHeld: func(t *testing.T, e *engine, c *client.Client) {
			dropLease(t, e, "n")
			if _, err := c.Lease(t.Context(), client.LeaseRequest{Name: "n"}); err != nil {
				t.Fatal(err)
			}
		},
		client.ErrQuorumNotReached: func(_ *testing.T, e *engine, _ *client.Client) { e.failWith(errOutage) },
	} {
		t.Run(why.Error(), func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, e *engine, c *client.Client) {
				ctx := testContext(t)
				// Without the margin, it would last longer than the test.
				lease, err := c.Lease(ctx, client.LeaseRequest{
					Name: "n", TTL: time.Hour, Margin: time.Hour - time.Second,
				})
				if err != nil || lease.Err() != nil {
					t.Fatal(err)
				}
				lose(t, e, c)
				<-lease.Context().Done()
				cause := context.Cause(lease.Context())
				if !errors.Is(cause, client.ErrLeaseLost) || !errors.Is(cause, why) || cause != lease.Err() {
					t.Errorf("it ended because of %v", cause)
				}
				e.failWith(nil)
				taken := why == client.ErrLeaseHeld
				if err := lease.Release(); (taken && !errors.Is(err, why)) || (!taken && err != nil) {
					t.Errorf("release: %v", err)
				}
				if held := dropLease(t, e, "n"); held != taken {
					t.Errorf("after the release, held is %v", held)
				}
			})
		})
	}
}

func TestWaitingForALeaseSurvivesOutages(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, e *engine, c *client.Client) {
		if _, err := c.Lease(t.Context(), client.LeaseRequest{Name: "n"}); err != nil {
			t.Fatal(err)
		}
		outages := 0 // each as long as the timeout of an operation
		lease, err := c.Lease(t.Context(), client.LeaseRequest{Name: "n", Wait: true, OnWait: func(reason error) {
			if errors.Is(reason, client.ErrLeaseHeld) && outages == 0 {
				e.failWith(errOutage)
			} else {
				outages++
				if outages == 2 {
					e.failWith(nil)
				}
			}
		}})
		if err != nil || outages < 2 || lease.Err() != nil {
			t.Fatalf("after %d outages: %v", outages, err)
		}
	})
}

func TestWaitingForALeaseEnds(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, e *engine, c *client.Client) {
		_, err := c.Lease(testContext(t), client.LeaseRequest{Wait: true})
		if !errors.Is(err, client.ErrInvalidRequest) {
			t.Errorf("without a name: %v", err)
		}
		e.failWith(errOutage)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		_, err = c.Lease(ctx, client.LeaseRequest{Name: "n", Wait: true, OnWait: func(error) { cancel() }})
		if !errors.Is(err, context.Canceled) {
			t.Errorf("after the end of the context: %v", err)
		}
	})
}

func TestLeaseUntilRelease(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, _ *engine, c *client.Client) {
		for _, kept := range []bool{false, true} {
			ctx, shutDown := context.WithCancel(t.Context())
			name := fmt.Sprint(kept)
			lease, err := c.Lease(ctx, client.LeaseRequest{Name: name, TTL: time.Second, UntilRelease: kept})
			shutDown()
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(3 * time.Second)
			_, err = c.Lease(t.Context(), client.LeaseRequest{Name: name})
			if errors.Is(err, client.ErrLeaseHeld) != kept || (lease.Err() == nil) != kept {
				t.Errorf("UntilRelease %v: the holder has %v, and another one gets %v", kept, lease.Err(), err)
			}
		}
	})
}

// limited is an engine whose tenants have limits.
type limited struct {
	entry.Tenants
	engine *engine
	limits coord.TenantLimits
}

func (e limited) parts() (*entry.Engine, *realengine.Coordinator) {
	p, inner := e.engine.parts()
	p.Tenants = e
	return p, inner
}

func (e limited) KnownTenant(id string) (coord.Tenant, bool) {
	return coord.Tenant{ID: id, Limits: e.limits}, true
}

// Another client of the tenant asks for leases much faster than the tenant may, and than
// the allowance for renewals would permit.
func TestLeaseSurvivesTheRateLimit(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, e *engine, _ *client.Client) {
		c := inMemory(t, limited{e.Tenants, e, coord.TenantLimits{OperationsPerSecond: 2}})
		const ttl = 300 * time.Millisecond
		lease, err := c.Lease(t.Context(), client.LeaseRequest{Name: "n", TTL: ttl})
		if err != nil {
			t.Fatal(err)
		}
		other := coordinatorpb.NewCoordinatorServiceClient(c.Conn())
		admitted := 0
		for end := time.Now().Add(5 * ttl); time.Now().Before(end); time.Sleep(4 * time.Millisecond) {
			_, err := other.AcquireLease(t.Context(), &coordinatorpb.AcquireLeaseRequest{
				TenantId: "default", Name: "other", Holder: "h",
			})
			if status.Code(err) != codes.ResourceExhausted {
				admitted++
			}
		}
		if err := lease.Err(); err != nil || admitted > 4 {
			t.Errorf("%v; %d other requests were admitted, want at most 4", err, admitted)
		}
	})
}
