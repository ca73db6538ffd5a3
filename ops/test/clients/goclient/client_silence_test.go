package goclient

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/pairdb/coordinator/coord"
	realengine "github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/internal/wiring"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/frontend"
	"github.com/pairdb/coordinator/ops/test/support/tier"
	"github.com/pairdb/coordinator/rpc/client"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/limit"
)

// pair is a cluster in virtual time whose coordinators c1 and c2 serve gRPC in memory.
type pair struct {
	*cluster.Cluster
	t         *testing.T
	servers   map[string]*frontend.Server
	paused    atomic.Pointer[chan struct{}] // closed when c1 resumes; nil while it runs
	refuses   atomic.Bool                   // c2 accepts no connections
	writes    atomic.Int64                  // that c1 was asked for
	reads     atomic.Int64                  // likewise
	lags      atomic.Bool                   // all operations wait half a second at c1
	saturated atomic.Bool                   // reads and plain writes wait for varying times at both coordinators
	delayed   atomic.Int64                  // the operations that have waited because of that
	throttled atomic.Bool                   // c2 refuses reads at once, as if the tenant's rate were used up there
	lastRead  atomic.Pointer[string]        // the key of the last read at either coordinator
}

// counted counts the operations of streams that reach c1.
type counted struct {
	entry.Transactions
	inner *realengine.Coordinator
	pair  *pair
}

func (e counted) parts() (*entry.Engine, *realengine.Coordinator) {
	p := wiring.Gate(e.inner)
	p.StartWrite = e.StartWrite
	p.Transactions = e
	return p, e.inner
}

func (e counted) StartWrite(ctx context.Context, meter coord.Meter, r coord.WriteRequest, w coord.Waiter) {
	e.pair.writes.Add(1)
	e.pair.afterDelay(r.Key, func() { e.inner.KV.StartWrite(ctx, meter, r, w) })
}

func (e counted) StartRead(ctx context.Context, meter coord.Meter, r coord.ReadRequest, w coord.Waiter) {
	e.pair.reads.Add(1)
	e.pair.afterDelay(r.Key, func() { e.Transactions.StartRead(ctx, meter, r, w) })
}

// StartUpdate delays the response instead of the start, so that a retry finds the change made.
func (e counted) StartUpdate(
	ctx context.Context, meter coord.Meter, r coord.UpdateRequest, done func(coord.UpdateResult, error),
) {
	e.pair.writes.Add(1)
	e.Transactions.StartUpdate(ctx, meter, r, func(result coord.UpdateResult, err error) {
		e.pair.afterDelay(r.Key, func() { done(result, err) })
	})
}

// busyKey is a key whose operations wait at c1, as if c2 always got the key's lock first.
const busyKey = "busy"

func (p *pair) afterDelay(key string, step func()) {
	switch {
	case key == busyKey:
		time.AfterFunc(4*time.Second, step)
	case p.lags.Load():
		time.AfterFunc(500*time.Millisecond, step)
	default:
		step()
	}
}

// slowKey is a key whose plain writes wait at both coordinators.
const slowKey = "slow"

// slowWrites delays the writes of slowKey.
type slowWrites struct{ served }

func (e slowWrites) parts() (*entry.Engine, *realengine.Coordinator) {
	p, inner := e.served.parts()
	start := p.StartWrite
	p.StartWrite = func(ctx context.Context, meter coord.Meter, r coord.WriteRequest, w coord.Waiter) {
		if r.Key == slowKey {
			time.AfterFunc(3*time.Second, func() { start(ctx, meter, r, w) })
		} else {
			start(ctx, meter, r, w)
		}
	}
	return p, inner
}

// saturable delays operations while the pair is saturated.
type saturable struct {
	served
	entry.Transactions
	pair *pair
	name string
}

func (e saturable) parts() (*entry.Engine, *realengine.Coordinator) {
	p, inner := e.served.parts()
	start := p.StartWrite
	p.StartWrite = func(ctx context.Context, meter coord.Meter, r coord.WriteRequest, w coord.Waiter) {
		e.delay(func() { start(ctx, meter, r, w) })
	}
	e.Transactions = p.Transactions
	p.Transactions = e
	return p, inner
}

func (e saturable) StartRead(ctx context.Context, meter coord.Meter, r coord.ReadRequest, w coord.Waiter) {
	e.pair.lastRead.Store(new(strings.Clone(r.Key)))
	if e.name == "c2" && e.pair.throttled.Load() {
		w.Found(coord.ReadResult{}, limit.ErrRate)
		return
	}
	e.delay(func() { e.Transactions.StartRead(ctx, meter, r, w) })
}

func (e saturable) delay(step func()) {
	if !e.pair.saturated.Load() {
		step()
		return
	}
	delays := []time.Duration{900, 2100, 1400, 100, 1900, 500, 2400, 1100, 350, 1700, 1300}
	time.AfterFunc(delays[int(e.pair.delayed.Add(1))%len(delays)]*time.Millisecond, step)
}

func withPair(t *testing.T, test func(*testing.T, *pair)) {
	cluster.InVirtualTime(t, func(t *testing.T) {
		config := cluster.Config{Latency: 5 * time.Millisecond, Stamps: true}
		p := &pair{Cluster: cluster.New(t, config), t: t, servers: map[string]*frontend.Server{}}
		first := p.AddCoordinator(nil).Engine()
		p.serve("c1", counted{wiring.Gate(first).Transactions, first, p})
		p.serve("c2", plain{p.AddCoordinator(nil).Engine()})
		p.Bootstrap()
		p.Put("k", "v")
		defer p.heal()
		test(t, p)
	})
}

func (p *pair) serve(name string, e served) {
	server := newFrontend(saturable{served: slowWrites{e}, pair: p, name: name}, entry.Options{}).Serve()
	p.servers[name] = server
	p.t.Cleanup(func() {
		if err := server.Stop(context.Background()); err != nil {
			p.t.Error(err)
		}
	})
}

func (p *pair) client(opts client.Options) *client.Client {
	opts.Tenant = cluster.Tenant
	opts.DialOptions = []grpc.DialOption{
		grpc.WithContextDialer(func(ctx context.Context, name string) (net.Conn, error) {
			if name == "c2" && p.refuses.Load() {
				return nil, errors.New("connection refused")
			}
			conn, err := p.servers[name].Dial(ctx)
			if err == nil && name == "c1" {
				conn = &pausable{Conn: conn, pair: p, closed: make(chan struct{})}
			}
			return conn, err
		}),
	}
	return dial(p.t, "passthrough:///c1,passthrough:///c2", opts)
}

// pausable is a connection that carries nothing while c1 is paused.
type pausable struct {
	net.Conn
	pair    *pair
	closing sync.Once
	closed  chan struct{}
}

func (c *pausable) await() {
	if resumed := c.pair.paused.Load(); resumed != nil {
		select {
		case <-*resumed:
		case <-c.closed:
		}
	}
}

func (c *pausable) Read(b []byte) (int, error) {
	defer c.await()
	return c.Conn.Read(b)
}

func (c *pausable) Write(b []byte) (int, error) {
	c.await()
	return c.Conn.Write(b)
}

func (c *pausable) Close() error {
	c.closing.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

func (p *pair) pause() { p.paused.Store(new(make(chan struct{}))) }

func (p *pair) cutOff(reach cluster.Reach) {
	for _, n := range p.Nodes() {
		p.Coordinators[0].Route(n).Set(reach)
	}
}

func (p *pair) heal() {
	if resumed := p.paused.Swap(nil); resumed != nil {
		close(*resumed)
	}
	p.Heal()
}

// forEachFault runs a test for each way in which c1 can be useless without refusing connections.
func forEachFault(t *testing.T, test func(t *testing.T, p *pair, inject func())) {
	t.Parallel()
	for name, fault := range map[string]func(*pair){
		"paused":       (*pair).pause,
		"nodes silent": func(p *pair) { p.cutOff(cluster.Silent) },
		"nodes refuse": func(p *pair) { p.cutOff(cluster.Rejected) },
	} {
		t.Run(name, func(t *testing.T) {
			withPair(t, func(t *testing.T, p *pair) { test(t, p, func() { fault(p) }) })
		})
	}
}

// repeat calls step in a loop in each of four goroutines, until stop is called.
func repeat(step func(worker int)) (stop func()) {
	var stopped atomic.Bool
	var workers sync.WaitGroup
	for worker := range 4 {
		workers.Go(func() {
			for !stopped.Load() {
				step(worker)
			}
		})
	}
	return func() {
		stopped.Store(true)
		workers.Wait()
	}
}

// growth returns how much a counter grows in half a second.
func growth(counter *atomic.Int64) int64 {
	before := counter.Load()
	time.Sleep(500 * time.Millisecond)
	return counter.Load() - before
}

func inDoubt(err error) bool {
	var failed *client.Error
	return errors.As(err, &failed) && failed.Outcome == client.InDoubt
}

func TestRateRecoversFromFaultyCoordinator(t *testing.T) {
	tier.Long(t)
	forEachFault(t, func(t *testing.T, p *pair, inject func()) {
		c := p.client(client.Options{})
		ctx := t.Context()
		var succeeded atomic.Int64
		var doubts [4]atomic.Int64
		defer repeat(func(worker int) {
			key := fmt.Sprint("k", worker)
			began := time.Now()
			var err error
			if worker%2 == 0 {
				err = c.Put(ctx, key, nil)
			} else {
				_, err = c.Get(ctx, "k")
				if time.Since(began) > time.Second {
					t.Errorf("a read took %v", time.Since(began))
				}
			}
			switch {
			case err == nil:
				succeeded.Add(1)
			case !inDoubt(err) || worker%2 != 0 || doubts[worker].Add(1) > 2:
				t.Errorf("only a writer's write in flight, and its next one before c1 is avoided, may fail, "+
					"in doubt: %v", err)
			}
		})()
		usual := growth(&succeeded)
		inject()
		time.Sleep(1500 * time.Millisecond)
		for range 6 {
			if got := growth(&succeeded); got < usual*8/10 {
				t.Errorf("%d operations in half a second, and %d before the fault", got, usual)
			}
		}
		p.heal()
		time.Sleep(2 * time.Second)
		// Workers in lockstep can meet the round robin so that c1 gets only reads, or only writes.
		reads := p.reads.Load()
		writes := p.writes.Load()
		all := growth(&succeeded)
		reads = p.reads.Load() - reads
		writes = p.writes.Load() - writes
		if reads+writes < all/4 {
			t.Errorf("c1 is not used again: it got %d reads and %d writes of %d operations", reads, writes, all)
		}
	})
}

func TestLeaseSurvivesFaultyCoordinator(t *testing.T) {
	tier.Long(t)
	forEachFault(t, func(t *testing.T, p *pair, inject func()) {
		c := p.client(client.Options{})
		var leases []*client.Lease // several, so that the renewals of each do not alternate between the coordinators
		for i := range 6 {
			lease, err := c.Lease(t.Context(), client.LeaseRequest{
				Name: fmt.Sprint("n", i), TTL: 6 * time.Second, Margin: 2 * time.Second,
			})
			p.Must(err)
			leases = append(leases, lease)
			time.Sleep(150 * time.Millisecond)
		}
		inject()
		time.Sleep(20 * time.Second)
		for _, lease := range leases {
			if err := errors.Join(context.Cause(lease.Context()), lease.Release()); err != nil {
				t.Error(err)
			}
		}
	})
}

// A write that has left its coordinator may still take effect there, so it is repeated only
// with an idempotency key.
func TestIncrementsCountOnceDespiteFaultyCoordinator(t *testing.T) {
	tier.Long(t)
	forEachFault(t, func(t *testing.T, p *pair, inject func()) {
		clients := [2]*client.Client{p.client(client.Options{}), p.client(client.Options{IdempotentWrites: true})}
		var succeeded, doubts [4]int
		stop := repeat(func(worker int) {
			switch _, err := clients[worker%2].Increment(t.Context(),
				client.IncrementRequest{Key: fmt.Sprint("n", worker), Delta: 1}); {
			case err == nil:
				succeeded[worker]++
			case inDoubt(err) && worker%2 == 0:
				doubts[worker]++
			default:
				t.Errorf("worker %d: %v", worker, err)
			}
		})
		time.Sleep(203 * time.Millisecond)
		inject()
		time.Sleep(3 * time.Second)
		p.heal()
		time.Sleep(time.Second)
		stop()
		for worker, least := range succeeded {
			if got, _ := strconv.Atoi(p.Get(fmt.Sprint("n", worker))); got < least || got > least+doubts[worker] {
				t.Errorf("worker %d counted to %d with %d increments, and %d in doubt",
					worker, got, least, doubts[worker])
			}
		}
	})
}

// The command line uses Conn, with a new client whose first coordinator is faulty.
func TestRPCsLeaveFaultyCoordinator(t *testing.T) {
	forEachFault(t, func(t *testing.T, p *pair, inject func()) {
		stub := func() coordinatorpb.CoordinatorServiceClient {
			return coordinatorpb.NewCoordinatorServiceClient(p.client(client.Options{}).Conn())
		}
		connected := stub()
		read := &coordinatorpb.ReadKeyValueRequest{TenantId: cluster.Tenant, Key: "k"}
		_, err := connected.ReadKeyValue(t.Context(), read)
		p.Must(err)
		inject()
		for name, s := range map[string]coordinatorpb.CoordinatorServiceClient{"connected": connected, "new": stub()} {
			began := time.Now()
			if _, err := s.ReadKeyValue(t.Context(), read); err != nil || time.Since(began) > time.Second {
				t.Errorf("read of a %s client: %v after %v", name, err, time.Since(began))
			}
		}
		began := time.Now()
		_, err = stub().GetStatus(t.Context(), &coordinatorpb.GetStatusRequest{})
		if err != nil || time.Since(began) > time.Second {
			t.Errorf("status: %v after %v", err, time.Since(began))
		}
		_, err = stub().WriteKeyValue(t.Context(),
			&coordinatorpb.WriteKeyValueRequest{TenantId: cluster.Tenant, Key: "k"})
		if err != nil {
			t.Errorf("write: %v", err)
		}
	})
}

// c2 is still restarting when c1 falls silent, and returns while the client compares them.
func TestCallMovesToCoordinatorThatReturns(t *testing.T) {
	t.Parallel()
	withPair(t, func(t *testing.T, p *pair) {
		p.refuses.Store(true)
		c := p.client(client.Options{})
		p.Must(c.Put(t.Context(), "k", nil))
		time.Sleep(5 * time.Second) // the backoff reaches its maximum
		p.pause()
		time.AfterFunc(450*time.Millisecond, func() { p.refuses.Store(false) })
		began := time.Now()
		if _, err := c.Get(t.Context(), "k"); err != nil || time.Since(began) > 1400*time.Millisecond {
			t.Errorf("read: %v after %v", err, time.Since(began))
		}
	})
}

// If all coordinators are slow, none is avoided, and no write is abandoned.
func TestSlowClusterCausesNoErrors(t *testing.T) {
	t.Parallel()
	withPair(t, func(t *testing.T, p *pair) {
		c := p.client(client.Options{})
		defer repeat(func(worker int) {
			if err := c.Put(t.Context(), fmt.Sprint("k", worker), nil); err != nil {
				t.Error(err)
			}
		})()
		time.Sleep(time.Second)
		if probes := p.reads.Load(); probes > 0 {
			t.Errorf("%d probes while all is well", probes)
		}
		for _, n := range p.Nodes() {
			n.StallDisk()
		}
		time.Sleep(3 * time.Second)
		p.heal()
		if probes := p.reads.Load(); probes == 0 || probes > 15 {
			t.Errorf("%d probes in 3 s, want 1 to 15", probes)
		}
	})
}

// Each coordinator is often much slower than the other, but neither is faulty.
func TestSaturatedCoordinatorsLeaveNoWriteInDoubt(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	withPair(t, func(t *testing.T, p *pair) {
		c := p.client(client.Options{})
		p.saturated.Store(true)
		defer repeat(func(worker int) {
			if err := c.Put(t.Context(), fmt.Sprint("k", worker), nil); err != nil {
				t.Error(err)
			}
		})()
		time.Sleep(time.Minute)
	})
}

func TestQuickRefusalMakesNobodyLookSlow(t *testing.T) {
	t.Parallel()
	withPair(t, func(t *testing.T, p *pair) {
		c := p.client(client.Options{})
		p.saturated.Store(true)
		p.throttled.Store(true)
		defer repeat(func(worker int) {
			if err := c.Put(t.Context(), fmt.Sprint("k", worker), nil); err != nil {
				t.Error(err)
			}
		})()
		time.Sleep(10 * time.Second)
		before := p.writes.Load()
		time.Sleep(10 * time.Second)
		if p.writes.Load() == before {
			t.Error("c1 gets no writes, although it is as fast as c2")
		}
	})
}

// A token may have a grant for nothing but the listed prefix.
func TestSlowListingIsTestedWithinItsPrefix(t *testing.T) {
	t.Parallel()
	withPair(t, func(t *testing.T, p *pair) {
		c := p.client(client.Options{})
		p.cutOff(cluster.Silent)
		p.lastRead.Store(new("nothing"))
		for range 4 { // Some listings go to c1.
			for _, err := range c.Keys(t.Context(), "cart/") {
				p.Must(err)
			}
		}
		if key := *p.lastRead.Load(); !strings.HasPrefix(key, "cart/") {
			t.Errorf("the client has read %q", key)
		}
	})
}

func TestLateCoordinatorIsAvoidedUntilItRecovers(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	withPair(t, func(t *testing.T, p *pair) {
		c := p.client(client.Options{})
		p.lags.Store(true)
		defer repeat(func(worker int) {
			if err := c.Put(t.Context(), fmt.Sprint("k", worker), nil); err != nil {
				t.Error(err)
			}
		})()
		time.Sleep(time.Second)
		if writes := growth(&p.writes); writes > 0 {
			t.Errorf("c1 got %d writes while it was late", writes)
		}
		p.lags.Store(false)
		time.Sleep(1500 * time.Millisecond)
		if growth(&p.writes) == 0 {
			t.Error("c1 gets no writes after its recovery")
		}
	})
}

// A coordinator that waits for one key is not slow. Calls stay there, and it gets further ones.
func TestBusyKeyLeavesNoWriteInDoubt(t *testing.T) {
	t.Parallel()
	withPair(t, func(t *testing.T, p *pair) {
		p.Put(busyKey, "v")
		writer := p.client(client.Options{})
		for range 2 { // Each coordinator gets one write of the busy key, and two others.
			p.Must(writer.Put(t.Context(), busyKey, nil))
			p.Must(writer.Put(t.Context(), "k", nil))
			p.Must(writer.Put(t.Context(), "k", nil))
		}
		if got := p.writes.Load(); got != 3 {
			t.Errorf("c1 got %d writes, want 3", got)
		}
	})
}

// A retry at c2 would fail its condition because of its own first attempt.
func TestBusyKeyLeavesNoConditionalWriteInDoubt(t *testing.T) {
	t.Parallel()
	withPair(t, func(t *testing.T, p *pair) {
		c := p.client(client.Options{})
		version, err := c.Create(t.Context(), busyKey, nil)
		p.Must(err)
		before := p.writes.Load()
		for range 2 {
			version, err = c.PutIf(t.Context(), busyKey, nil, version)
			p.Must(err)
		}
		if got := p.writes.Load() - before; got != 1 {
			t.Errorf("c1 got %d writes, want 1", got)
		}
	})
}

func TestConditionalWriteLeavesFaultyCoordinator(t *testing.T) {
	forEachFault(t, func(t *testing.T, p *pair, inject func()) {
		c := p.client(client.Options{})
		p.Must(c.Put(t.Context(), "k", nil))
		version, err := c.Create(t.Context(), "new", nil)
		p.Must(err)
		inject()
		for range 2 { // One of the writes goes to c1.
			began := time.Now()
			version, err = c.PutIf(t.Context(), "new", nil, version)
			if err != nil || time.Since(began) > 1200*time.Millisecond {
				t.Fatalf("got %v after %v, want success within 1.2 s", err, time.Since(began))
			}
		}
	})
}

// Slow calls at c2 make the client compare the coordinators again before c1 can respond to a single read.
func TestLaggingCoordinatorLeavesNoWriteInDoubt(t *testing.T) {
	t.Parallel()
	withPair(t, func(t *testing.T, p *pair) {
		c := p.client(client.Options{})
		p.lags.Store(true)
		var writes sync.WaitGroup
		for range 2 { // Each coordinator gets one write.
			writes.Go(func() {
				if err := c.Put(t.Context(), slowKey, nil); err != nil {
					t.Error(err)
				}
			})
		}
		writes.Wait()
		if got := p.writes.Load(); got != 1 {
			t.Errorf("c1 got %d writes, want 1", got)
		}
	})
}

// The test read of a neighbour of the longest key must be valid, because a refusal would look as if c1 worked.
func TestLongestKeyKeepsNoWriteWaiting(t *testing.T) {
	t.Parallel()
	withPair(t, func(t *testing.T, p *pair) {
		c := p.client(client.Options{IdempotentWrites: false})
		key := strings.Repeat("k", coord.MaxKeyBytes)
		p.Must(c.Put(t.Context(), key, nil))
		p.cutOff(cluster.Silent)
		began := time.Now()
		err := errors.Join(c.Put(t.Context(), key, nil), c.Put(t.Context(), key, nil)) // One of them goes to c1.
		if !inDoubt(err) || time.Since(began) > 2*time.Second {
			t.Errorf("got %v after %v, want a write in doubt within 2 s", err, time.Since(began))
		}
	})
}
