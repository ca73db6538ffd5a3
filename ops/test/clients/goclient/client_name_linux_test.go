package goclient

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/stats"

	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
	"github.com/pairdb/coordinator/rpc/grpcapi"
)

// connections counts open connections.
type connections struct {
	stats.Handler
	mu   sync.Mutex
	open int
}

func (c *connections) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }
func (c *connections) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context   { return ctx }
func (c *connections) HandleRPC(context.Context, stats.RPCStats)                         {}
func (c *connections) HandleConn(_ context.Context, event stats.ConnStats) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch event.(type) {
	case *stats.ConnBegin:
		c.open++
	case *stats.ConnEnd:
		c.open--
	}
}

func (e *engine) writes() int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return len(e.asked)
}

// The client uses all addresses of a DNS name, and follows when they change.
func TestName(t *testing.T) {
	t.Parallel()
	dns := newNameServer(t, 1, 2)
	var second connections
	// A stream must outlast a busy machine's delays.
	ageing := func(o *grpcapi.Options) { o.MaxPipelineAge = 300 * time.Millisecond }
	engines := map[byte]*engine{1: newEngine(t), 2: newEngine(t), 3: newEngine(t), 4: newEngine(t)}
	first, stopFirst := serve(t, engines[1], "", ageing)
	_, port, _ := net.SplitHostPort(first)
	serve(t, engines[2], "127.0.0.2:"+port, func(o *grpcapi.Options) { ageing(o); o.Spans = &second })
	_, stopThird := serve(t, engines[3], "127.0.0.3:"+port, ageing)

	c := dial(t, fmt.Sprintf("dns://%s/coordinators.test:%s", dns.conn.LocalAddr(), port),
		client.Options{Timeout: 5 * time.Second})
	ctx := testContext(t)
	put := func() {
		t.Helper()
		if err := c.Put(ctx, "k", nil); err != nil {
			t.Fatal(err)
		}
	}
	for range 20 {
		put()
	}
	for _, n := range []byte{1, 2} {
		if writes := engines[n].writes(); writes == 0 {
			t.Errorf("127.0.0.%d got none of 20 writes", n)
		}
	}
	dns.set(1, 3)
	for engines[3].writes() == 0 {
		put()
		time.Sleep(time.Millisecond)
	}
	for before := engines[2].writes(); ; time.Sleep(10 * time.Millisecond) {
		put()
		second.mu.Lock()
		open := second.open
		second.mu.Unlock()
		if open == 0 {
			if after := engines[2].writes(); after != before {
				t.Errorf("%d writes at an address that the name no longer has", after-before)
			}
			break
		}
		if ctx.Err() != nil {
			t.Fatal("the connection to an address that the name no longer has stays open")
		}
	}
	// All coordinators move at once. The client looks for them, although it would otherwise
	// have waited for longer than the operation may take.
	awaitCount(t, &dns.lookups, 4)
	stopFirst()
	stopThird()
	dns.set(4)
	serve(t, engines[4], "127.0.0.4:"+port, nil)
	put()
}

func TestNameWithoutAddress(t *testing.T) {
	t.Parallel()
	dns := newNameServer(t)
	address := fmt.Sprintf("dns://%s/coordinators.test:1", dns.conn.LocalAddr())
	err := dial(t, address, client.Options{MaxAttempts: 1}).Put(testContext(t), "k", nil)
	if err == nil || !strings.Contains(err.Error(), "no address of a coordinator") ||
		!strings.Contains(err.Error(), "coordinators.test") ||
		!strings.Contains(err.Error(), "not_applied") {
		t.Errorf("got %v", err)
	}
	// When the name has an address, the client uses it.
	at, _ := serve(t, newEngine(t), "", nil)
	_, port, _ := net.SplitHostPort(at)
	before := dns.lookups.Load()
	c := dial(t, strings.TrimSuffix(address, "1")+port, client.Options{})
	put := make(chan error, 1)
	ctx := testContext(t)
	go func() { put <- c.Put(ctx, "k", nil) }()
	awaitCount(t, &dns.lookups, before+1)
	dns.set(1)
	if err := <-put; err != nil {
		t.Error(err)
	}
}

// Of a plain name's addresses, the first is silent, the second refuses connections, and two work.
func TestPlainNameWithDeadAddresses(t *testing.T) {
	systemNameServer.Store(newNameServer(t, 1, 2, 3, 4))
	defer systemNameServer.Store(nil)
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	must.Succeed(t, err)
	defer silent.Close()
	_, port, _ := net.SplitHostPort(silent.Addr().String())
	third := newEngine(t)
	fourth := newEngine(t)
	serve(t, third, "127.0.0.3:"+port, nil)
	serve(t, fourth, "127.0.0.4:"+port, nil)

	var misdirected atomic.Int64
	count := func(
		ctx context.Context, method string, request, response any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker,
		options ...grpc.CallOption,
	) error {
		dead := strings.Contains(cc.Target(), "127.0.0.1:") || strings.Contains(cc.Target(), "127.0.0.2:")
		if dead && strings.HasSuffix(method, "/GetLease") {
			misdirected.Add(1)
		}
		return invoke(ctx, method, request, response, cc, options...)
	}
	c := dial(t, "coordinators.test:"+port, client.Options{
		Timeout: time.Minute, IdempotentWrites: true, DialOptions: []grpc.DialOption{grpc.WithUnaryInterceptor(count)},
	})
	ctx := testContext(t)
	for third.writes() == 0 || fourth.writes() == 0 {
		must.Succeed(t, c.Put(ctx, "k", nil))
		time.Sleep(10 * time.Millisecond)
	}

	for range 100 {
		_, err := c.LeaseHolder(ctx, third.tenant, "lease")
		must.Succeed(t, err)
	}
	// On a busy machine, the client may need a few calls to tell the silent address from the slow ones.
	if n := misdirected.Load(); n > 20 {
		t.Errorf("%d attempts of 100 calls went to dead addresses", n)
	}
}
