package goclient

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// wire counts a client's RPCs for pages of keys and for transactions.
type wire struct {
	rpcs atomic.Int64
}

func (w *wire) intercept(
	ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string,
	open grpc.Streamer, options ...grpc.CallOption,
) (grpc.ClientStream, error) {
	if method == pb.CoordinatorService_Transact_FullMethodName {
		w.rpcs.Add(1) // The client waits for this RPC's headers, as for those of a stream.
	}
	return open(ctx, desc, cc, method, options...)
}

func (w *wire) count(
	ctx context.Context, method string, request, response any, cc *grpc.ClientConn,
	invoke grpc.UnaryInvoker, options ...grpc.CallOption,
) error {
	if method == pb.CoordinatorService_ListKeys_FullMethodName {
		w.rpcs.Add(1)
	}
	return invoke(ctx, method, request, response, cc, options...)
}

// watchedClient is a client whose listings a test can count.
type watchedClient struct {
	*client.Client
	wire
	t      *testing.T
	engine *listings
}

func withWire(t *testing.T, test func(*testing.T, *watchedClient)) {
	inVirtualTime(t, func(t *testing.T, e *engine, _ *client.Client) {
		c := &watchedClient{t: t, engine: &listings{engine: e}}
		c.Client = inMemory(t, c.engine, grpc.WithStreamInterceptor(c.intercept), grpc.WithUnaryInterceptor(c.count))
		for i := range 10 {
			e.put(t, fmt.Sprint("k", i), "v")
		}
		test(t, c)
	})
}

// expect runs listings concurrently. Each must find ten keys, and together they must need the given pages and RPCs.
func (c *watchedClient) expect(r client.ListRequest, callers, pages, rpcs int) {
	c.t.Helper()
	var all sync.WaitGroup
	for range callers {
		all.Go(func() {
			if got, err := collect(c.t.Context(), c.Client, r); len(got) != 10 || err != nil {
				c.t.Errorf("%+v: %d keys, %v", r, len(got), err)
			}
		})
	}
	all.Wait()
	if asked, sent := len(c.engine.reset(nil)), int(c.rpcs.Swap(0)); asked != pages || sent != rpcs {
		c.t.Errorf("%+v: %d pages and %d RPCs, want %d and %d", r, asked, sent, pages, rpcs)
	}
}

func TestShortListingsNeedNoRPC(t *testing.T) {
	withWire(t, func(_ *testing.T, c *watchedClient) {
		c.expect(client.ListRequest{Limit: 10}, 20, 20, 0)
		c.expect(client.ListRequest{Limit: 129}, 1, 1, 1)
		// These are more than a coordinator takes at once, so the client makes some wait.
		c.expect(client.ListRequest{Limit: 128, Values: true}, 150, 150, 0)
	})
}

func TestOverloadedListingStaysOnTheStream(t *testing.T) {
	withWire(t, func(_ *testing.T, c *watchedClient) {
		c.engine.reset(func(n int, _ *coord.KeysRequest) error {
			if n == 1 {
				return coord.ErrOverloaded
			}
			return nil
		})
		c.expect(client.ListRequest{Limit: 10}, 1, 2, 0)
	})
}

func TestLargePagesLeaveTheStream(t *testing.T) {
	withWire(t, func(t *testing.T, c *watchedClient) {
		large := []byte(strings.Repeat("v", 300<<10))
		// The first page ends before the large value. If that value comes first, the stream has no page at all.
		for _, key := range []string{"k5", "k0"} {
			must.Succeed(t, c.Put(t.Context(), key, large))
			c.expect(client.ListRequest{Limit: 10, Values: true}, 1, 2, 1)
		}
	})
}

// The stream omits the value only after it was read, which puts the tenant in debt. So the first RPC is rejected.
func TestLargeValueArrivesDespiteAByteRate(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, e *engine, _ *client.Client) {
		large := strings.Repeat("v", 300<<10)
		e.put(t, "k", large)
		c := inMemory(t, limited{e.Tenants, e, coord.TenantLimits{BytesPerSecond: 200 << 10}})

		if got, err := collect(t.Context(), c, client.ListRequest{Limit: 10, Values: true}); len(got) != 1 {
			t.Errorf("listed %d keys, %v", len(got), err)
		}
		if got, err := c.Get(t.Context(), "k"); string(got) != large {
			t.Errorf("read %d bytes, %v", len(got), err)
		}
	})
}

// The tenant would need longer than the client's timeout to pay for a first, useless read of the value.
func TestListingReadsALargeFirstValueOnlyOnce(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, e *engine, _ *client.Client) {
		e.put(t, "k", strings.Repeat("v", 1<<20))
		c := inMemory(t, limited{e.Tenants, e, coord.TenantLimits{BytesPerSecond: 10 << 10}})
		if got, err := collect(t.Context(), c, client.ListRequest{Limit: 10, Values: true}); len(got) != 1 {
			t.Errorf("listed %d keys, %v", len(got), err)
		}
	})
}
