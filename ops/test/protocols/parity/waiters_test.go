package parity

import (
	"context"
	"errors"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
	goclient "github.com/pairdb/coordinator/rpc/client"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
)

const leaseURL = tenantPath + "/leases/?name=" + leaseName

// distant returns a connection on which each response takes 200 ms.
func (s *leaseSite) distant() *grpc.ClientConn {
	return dialGRPC(s.site, grpc.WithUnaryInterceptor(func(
		ctx context.Context, method string, request, response any,
		conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption,
	) error {
		err := invoke(ctx, method, request, response, conn, options...)
		select {
		case <-time.After(200 * time.Millisecond):
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	}))
}

func TestLeaseWaiterKeepsItsPlace(t *testing.T) {
	// The lease is released between two requests of the waiter, or during the second one.
	for _, release := range []time.Duration{5100 * time.Millisecond, 7 * time.Second} {
		withLeaseSites(t, settings{}, func(t *testing.T, a, _ *leaseSite) {
			held := a.take("first", time.Hour)
			time.AfterFunc(time.Second, func() { a.wait(a.ctx, "later", time.Hour) })
			time.AfterFunc(release, func() { a.release(held) })
			ctx, cancel := context.WithTimeout(t.Context(), release+time.Second)
			defer cancel()
			request := goclient.LeaseRequest{Name: leaseName, TTL: 5 * time.Second, Wait: true}
			_, err := goClient(t, a.distant()).Lease(ctx, request)
			must.Succeed(t, err)
		})
	}
}

func TestLeaseGoesToWhoHasWaitedLongestAndIsStillThere(t *testing.T) {
	withLeaseSites(t, settings{}, func(t *testing.T, a, _ *leaseSite) {
		held := a.take("first", time.Hour)
		c := connectHTTP(a.site, "").(*httpClient)
		a.wait(a.ctx, "newcomer", time.Hour)
		c.do(http.MethodPost, leaseURL, `{"holder":"gone","wait_ms":100}`,
			"PairDB-Waited-Ms", "9000", "PairDB-Waits-Again", "true")
		began := time.Now()
		a.release(held)
		r, _, _ := c.do(http.MethodPost, leaseURL, `{"holder":"old","wait_ms":5000}`, "PairDB-Waited-Ms", "8000")
		if took := time.Since(began); r.reason != "" || took > 500*time.Millisecond+handOver {
			t.Errorf("after %v of virtual time: %+v", took, r)
		}
	})
}

func TestLeaseWaiterWhoGivesUpKeepsNothing(t *testing.T) {
	for _, ending := range []error{context.Canceled, goclient.ErrClosed} {
		withLeaseSites(t, settings{}, func(t *testing.T, a, _ *leaseSite) {
			held := a.take("first", time.Hour)
			c := goClient(t, a.distant())
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			time.AfterFunc(time.Second, func() {
				a.release(held)
				time.Sleep(100 * time.Millisecond)
				if a.holder() == "" {
					t.Error("no grant is on its way")
				}
				if ending == goclient.ErrClosed {
					c.Close()
				}
				cancel()
			})
			_, err := c.Lease(ctx, goclient.LeaseRequest{Name: leaseName, TTL: time.Hour, Wait: true})
			if e, ok := errors.AsType[*goclient.Error](err); !ok || e.Outcome != goclient.InDoubt {
				t.Errorf("%v: %v", ending, err)
			}
			c.Close()
			if holder := a.holder(); holder != "" {
				t.Errorf("%v: %s has the lease", ending, holder)
			}
		})
	}
}

func TestLeaseThatIsGrantedTooLateIsAnError(t *testing.T) {
	withLeaseSites(t, settings{}, func(t *testing.T, a, _ *leaseSite) {
		c := goClient(t, a.distant())
		// The lease counts as lost after 100 ms, before the response arrives.
		request := goclient.LeaseRequest{Name: leaseName, TTL: time.Hour, Margin: time.Hour - 100*time.Millisecond}
		_, err := c.Lease(t.Context(), request)
		e, ok := errors.AsType[*goclient.Error](err)
		if !ok || !errors.Is(e, goclient.ErrDeadlineExceeded) || e.Outcome != goclient.InDoubt {
			t.Fatalf("got %v, want a timeout in doubt", err)
		}
		if !strings.Contains(e.Message, "granted too late") {
			t.Errorf("the error says %q", e.Message)
		}

		c.Close()
		if holder := a.holder(); holder != "" {
			t.Errorf("%s has the lease", holder)
		}
	})
}

func TestLeaseWaiterAsksAgainAfterALateGrant(t *testing.T) {
	withLeaseSites(t, settings{}, func(t *testing.T, a, _ *leaseSite) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		late := 0
		countLate := func(reason error) {
			if strings.Contains(reason.Error(), "granted too late") {
				late++
			}
			if late == 2 {
				cancel()
			}
		}

		_, err := goClient(t, a.distant()).Lease(ctx, goclient.LeaseRequest{
			Name: leaseName, TTL: time.Hour, Margin: time.Hour - 100*time.Millisecond, Wait: true, OnWait: countLate,
		})
		if err == nil || late != 2 {
			t.Errorf("got %v after %d late grants, want an error after 2", err, late)
		}
	})
}

func TestWatchesOverHTTPBlockNoFreeLease(t *testing.T) {
	withLeaseSites(t, settings{maxConnections: 20}, func(t *testing.T, a, _ *leaseSite) {
		c := connectHTTP(a.site, "").(*httpClient)
		for status := http.StatusOK; status == http.StatusOK; {
			response, err := c.open(http.MethodGet, tenantPath+"/watch", "")
			must.Succeed(t, err)
			defer response.Body.Close()
			status = response.StatusCode
		}
		for _, want := range []string{"", "OVERLOADED"} {
			if r, _, _ := c.do(http.MethodPost, leaseURL, `{"wait_ms":1000}`); r.reason != want {
				t.Errorf("%+v, want %q", r, want)
			}
		}
	})
}

func TestWatchesOfTheGoClientBlockNoLease(t *testing.T) {
	withLeaseSites(t, settings{}, func(t *testing.T, a, _ *leaseSite) {
		dialer := grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			return a.listeners[rejections.GRPC].DialContext(ctx)
		})
		c, err := goclient.Dial("passthrough:///localhost", goclient.Options{
			Tenant: cluster.Tenant, Connections: 1, DialOptions: []grpc.DialOption{dialer},
		})
		must.Succeed(t, err)
		defer c.Close()
		for range 1024 { // A connection has so many streams.
			begun := make(chan error, 10)
			go c.Watch(t.Context(), goclient.WatchRequest{FromNow: true})(func(_ goclient.WatchUpdate, err error) bool {
				begun <- err
				return true
			})
			must.Succeed(t, <-begun)
		}
		_, err = c.Lease(t.Context(), goclient.LeaseRequest{Name: leaseName})
		must.Succeed(t, err)
	})
}
