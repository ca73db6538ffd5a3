package goclient

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
	"github.com/pairdb/coordinator/rpc/grpcapi"
)

func TestPutGetDelete(t *testing.T) {
	t.Parallel()
	address, _ := serve(t, newEngine(t), "", nil)
	c := dial(t, address, client.Options{})
	ctx := testContext(t)
	if _, err := c.Get(ctx, "k"); !errors.Is(err, client.ErrKeyNotFound) || status.Code(err) != codes.NotFound {
		t.Errorf("get before put: %v", err)
	}
	for name, value := range map[string][]byte{
		"small":  []byte("v"),
		"empty":  {},
		"large":  bytes.Repeat([]byte("0123456789abcdef"), largest/16),
		"inline": make([]byte, 200<<10),
	} {
		if err := c.Put(ctx, name, value); err != nil {
			t.Fatalf("put %s: %v", name, err)
		}
		got, err := c.Get(ctx, name)
		if err != nil || got == nil || !bytes.Equal(got, value) {
			t.Errorf("get %s: %d bytes, %v; want %d bytes", name, len(got), err, len(value))
		}
	}
	began := time.Now().Truncate(time.Millisecond)
	w, err := c.Write(ctx, client.WriteRequest{Key: "k", Value: []byte("v"), IdempotencyKey: "i"})
	if err != nil || w.Replicas != 2 || w.Level != client.Quorum || w.Duplicate || len(w.Clock) != 1 ||
		w.Clock[0].Coordinator != "c1" {
		t.Errorf("write: %+v, %v", w, err)
	}
	if w, err := c.Write(ctx, client.WriteRequest{Key: "k", Value: []byte("v"), IdempotencyKey: "i"}); err != nil ||
		!w.Duplicate {
		t.Errorf("the same write again: %+v, %v", w, err)
	}
	r, err := c.Read(ctx, client.ReadRequest{Key: "k", Level: client.All})
	if err != nil || string(r.Value) != "v" || r.UpdatedAt.Before(began) || r.UpdatedAt.After(time.Now()) ||
		len(r.Clock) != 1 {
		t.Errorf("read: %+v, %v", r, err)
	}
	if r, err := c.Read(ctx, client.ReadRequest{Key: "large"}); err != nil || len(r.Value) != largest ||
		len(r.Clock) != 1 || r.UpdatedAt.IsZero() {
		t.Errorf("read of a large value: %d bytes, %v, %v", len(r.Value), r.Clock, err)
	}
	if err := c.Delete(ctx, "k"); err != nil {
		t.Error(err)
	}
	if _, err := c.Get(ctx, "k"); !errors.Is(err, client.ErrKeyNotFound) {
		t.Errorf("get after delete: %v", err)
	}
	err = c.Put(ctx, "", nil)
	if !errors.Is(err, client.ErrInvalidRequest) || status.Code(err) != codes.InvalidArgument {
		t.Errorf("put without a key: %v", err)
	}
}

// An operation that is too large is not sent. It would end the stream of others.
func TestTooLarge(t *testing.T) {
	e := newEngine(t)
	address, _ := serve(t, e, "", nil)
	c := dial(t, address, client.Options{})
	ctx := testContext(t)
	long := strings.Repeat("x", 40<<20)
	for name, req := range map[string]client.WriteRequest{
		"value":             {Key: "k", Value: make([]byte, 10<<20+1)},
		"key":               {Key: long},
		"tenant":            {Key: "k", Tenant: long},
		"idempotency key":   {Key: "k", IdempotencyKey: long},
		"version":           {Key: "k", IfVersion: long},
		"consistency level": {Key: "k", Level: client.Level(long)},
	} {
		_, err := c.Write(ctx, req)
		var failed *client.Error
		if !errors.Is(err, client.ErrInvalidRequest) || !errors.As(err, &failed) ||
			failed.Outcome != client.NotApplied ||
			!strings.Contains(err.Error(), name+" is ") || status.Code(err) != codes.InvalidArgument {
			t.Errorf("%s: %v", name, err)
		}
	}
	_, err := c.Get(ctx, long)
	if !errors.Is(err, client.ErrInvalidRequest) || strings.Contains(err.Error(), "applied") {
		t.Errorf("get: %v", err)
	}
	if len(e.asked) != 0 {
		t.Errorf("%d requests were sent", len(e.asked))
	}
}

func TestManyAtOnce(t *testing.T) {
	t.Parallel()
	e := newEngine(t)
	address, _ := serve(t, e, "", nil)
	c := dial(t, address, client.Options{Connections: 3, MaxBytes: 100 << 10})
	ctx := testContext(t)
	var all sync.WaitGroup
	for g := range 50 {
		all.Go(func() {
			for i := range 40 {
				key := fmt.Sprintf("k%d-%d", g, i)
				value := []byte(fmt.Sprintf("v%d-%d", g, i))
				if err := c.Put(ctx, key, value); err != nil {
					t.Errorf("put %s: %v", key, err)
					return
				}
				clear(value) // it is the caller's again
				if got, err := c.Get(ctx, key); err != nil || string(got) != fmt.Sprintf("v%d-%d", g, i) {
					t.Errorf("get %s: %q, %v", key, got, err)
				}
			}
		})
	}
	all.Wait()
	if e.effects != 2000 {
		t.Errorf("%d keys were written, want 2000", e.effects)
	}
}

// Each error has the right kind, and only temporary ones are retried.
func TestErrorsAndRetries(t *testing.T) {
	t.Parallel()
	e := newEngine(t)
	address, _ := serve(t, e, "", nil)
	plain := dial(t, address, client.Options{MaxAttempts: 3, IdempotentWrites: false})
	keyed := dial(t, address, client.Options{MaxAttempts: 3, IdempotentWrites: true})
	ctx := testContext(t)
	must.Succeed(t, keyed.Put(ctx, "k", nil)) // The first write asks for the time.
	quorum := fmt.Errorf("write: %w", coord.ErrNoQuorum)
	for _, c := range []struct {
		name              string
		err               error
		outcome           coord.Outcome
		kind              error
		code              codes.Code
		read, write, made int // attempts; made: with an idempotency key that the client makes
	}{
		{"quorum, in doubt", quorum, coord.InDoubt, client.ErrQuorumNotReached, codes.Unavailable, 3, 1, 3},
		{"quorum, not applied", quorum, coord.NotApplied, client.ErrQuorumNotReached, codes.Unavailable, 3, 3, 3},
		{"overloaded", coord.ErrOverloaded, coord.NotApplied, client.ErrOverloaded, codes.ResourceExhausted, 3, 3, 3},
		{
			"metadata", coord.ErrMetadataUnavailable, coord.NotApplied, client.ErrMetadataUnavailable,
			codes.Unavailable, 3, 3, 3,
		},
		{
			"records", coord.ErrIdempotencyUnavailable, coord.InDoubt, client.ErrIdempotencyUnavailable,
			codes.Unavailable, 3, 1, 3,
		},
		{"shutting down", coord.ErrShuttingDown, coord.NotApplied, client.ErrShuttingDown, codes.Unavailable, 3, 3, 3},
		{"tenant", coord.ErrTenantNotFound, coord.NotApplied, client.ErrTenantNotFound, codes.NotFound, 1, 1, 1},
		{
			"conflict", coord.ErrIdempotencyConflict, coord.NotApplied, client.ErrIdempotencyKeyConflict,
			codes.AlreadyExists, 1, 1, 1,
		},
		{"outcome unknown", coord.ErrOutcomeUnknown, coord.InDoubt, client.ErrOutcomeUnknown, codes.Unknown, 1, 1, 1},
		{
			"deadline", coord.ErrDeadlineExceeded, coord.InDoubt, client.ErrDeadlineExceeded,
			codes.DeadlineExceeded, 1, 1, 1,
		},
		{"internal", errors.New("bug"), coord.InDoubt, nil, codes.Internal, 1, 1, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			var tries int
			e.mu.Lock()
			e.before = func(_, read bool, _ string) error {
				tries++
				if read {
					return c.err
				}
				return &coord.WriteError{Outcome: c.outcome, Err: c.err}
			}
			e.mu.Unlock()
			check := func(what string, err error, want int, outcome string) {
				t.Helper()
				var failed *client.Error
				if !errors.As(err, &failed) || (c.kind != nil && !errors.Is(err, c.kind)) ||
					status.Code(err) != c.code ||
					failed.Attempts != want || tries != want || string(failed.Outcome) != outcome {
					t.Errorf("%s: %+v after %d tries, want %d and outcome %q", what, err, tries, want, outcome)
				}
				if c.code == codes.Internal && failed.RequestID == "" {
					t.Errorf("%s: no request id in %+v", what, failed)
				}
				info := new(errdetails.ErrorInfo)
				for _, d := range status.Convert(err).Details() {
					if i, ok := d.(*errdetails.ErrorInfo); ok {
						info = i
					}
				}
				if info.Reason != failed.Reason || info.Domain != "pairdb" || info.Metadata["outcome"] != outcome {
					t.Errorf("%s: as a status it says %v", what, info)
				}
				tries = 0
			}
			readOutcome := ""
			if c.code == codes.ResourceExhausted {
				readOutcome = "not_applied"
			}
			_, err := plain.Get(ctx, "k")
			check("get", err, c.read, readOutcome)
			check("put", plain.Put(ctx, "k", nil), c.write, c.outcome.String())
			check("delete", plain.Delete(ctx, "k"), c.write, c.outcome.String())
			if errors.Is(c.err, coord.ErrNoQuorum) || errors.Is(c.err, coord.ErrMetadataUnavailable) {
				check("put with an unread record", keyed.Put(ctx, "k", nil), c.made, "in_doubt")
			} else {
				check("put with a key", keyed.Put(ctx, "k", nil), c.made, c.outcome.String())
			}
		})
	}
}

// A write with an unknown outcome is retried with the same idempotency key, and takes
// effect once.
func TestAWriteInDoubtTakesEffectOnce(t *testing.T) {
	e := newEngine(t)
	address, _ := serve(t, e, "", nil)
	c := dial(t, address, client.Options{IdempotentWrites: true})
	lost := 2
	e.after = func(string) error {
		lost--
		if lost >= 0 {
			return &coord.WriteError{Outcome: coord.InDoubt, Err: coord.ErrNoQuorum}
		}
		return nil
	}
	w, err := c.Write(testContext(t), client.WriteRequest{Key: "k", Value: []byte("v")})
	if err != nil || !w.Duplicate || e.effects != 1 || len(e.asked) != 3 {
		t.Errorf("%+v, %v; %d effects of %d attempts", w, err, e.effects, len(e.asked))
	}
	for _, r := range e.asked {
		if len(r.IdempotencyKey) != 32 || r.IdempotencyKey != e.asked[0].IdempotencyKey {
			t.Errorf("idempotency keys %q and %q", e.asked[0].IdempotencyKey, r.IdempotencyKey)
		}
	}
}

// If the outcome of an attempt is unknown, it stays unknown after the next attempt.
func TestDoubtStays(t *testing.T) {
	e := newEngine(t)
	address, _ := serve(t, e, "", nil)
	c := dial(t, address, client.Options{})
	tries := 0
	e.before = func(bool, bool, string) error {
		tries++
		if tries == 1 {
			return &coord.WriteError{Outcome: coord.InDoubt, Err: coord.ErrNoQuorum}
		}
		return &coord.WriteError{Outcome: coord.NotApplied, Err: coord.ErrTenantNotFound}
	}
	_, err := c.Write(testContext(t), client.WriteRequest{Key: "k", IdempotencyKey: "i"})
	var failed *client.Error
	if !errors.As(err, &failed) || failed.Outcome != client.InDoubt || !errors.Is(err, client.ErrTenantNotFound) ||
		failed.Attempts != 2 {
		t.Errorf("got %+v", err)
	}
}

func TestRetryDelayIsHonoured(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, e *engine, c *client.Client) {
		tries := 0
		e.before = func(bool, bool, string) error {
			tries++
			if tries == 1 {
				return coord.ErrOverloaded
			}
			return nil
		}
		e.put(t, "k", "v")
		began := time.Now()
		if _, err := c.Get(testContext(t), "k"); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); took < 100*time.Millisecond {
			t.Errorf("tried again after %v, asked for 100ms", took)
		}
		tries = 0
		ctx, cancel := context.WithTimeout(testContext(t), 50*time.Millisecond)
		defer cancel()
		if _, err := c.Get(ctx, "k"); !errors.Is(err, client.ErrOverloaded) || tries != 1 {
			t.Errorf("where there is no time to wait: %v after %d tries", err, tries)
		}
	})
}

// If a coordinator is overloaded, there are few retries.
func TestRetriesHaveABudget(t *testing.T) {
	t.Parallel()
	e := newEngine(t)
	address, _ := serve(t, e, "", nil)
	c := dial(t, address, client.Options{})
	ctx := testContext(t)
	var tries atomic.Int64
	e.before = func(bool, bool, string) error {
		tries.Add(1)
		return coord.ErrOverloaded
	}
	const calls = 500
	var all sync.WaitGroup
	for range calls {
		all.Go(func() {
			if _, err := c.Get(ctx, "k"); !errors.Is(err, client.ErrOverloaded) {
				t.Errorf("got %v", err)
			}
		})
	}
	all.Wait()
	if n := tries.Load(); n > calls+110 {
		t.Errorf("%d attempts for %d calls", n, calls)
	}
}

// The coordinator may notice first that a deadline has passed.
func TestDeadlineOfTheCoordinator(t *testing.T) {
	e := newEngine(t)
	address, _ := serve(t, e, "", nil)
	c := dial(t, address, client.Options{})
	e.before = func(bool, bool, string) error { return coord.ErrDeadlineExceeded }
	for _, size := range []int{1, 1 << 20} {
		err := c.Put(testContext(t), "k", make([]byte, size))
		if !errors.Is(err, client.ErrDeadlineExceeded) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("put of %d bytes: %v", size, err)
		}
	}
}

func TestDeadlinesAndCancellation(t *testing.T) {
	_, address := serveHeld(t)
	for name, opts := range map[string]client.Options{
		"of the context": {}, "of the options": {Timeout: 50 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			c := dial(t, address, opts)
			ctx := context.Background()
			if opts.Timeout == 0 {
				limited, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
				defer cancel()
				ctx = limited
			}
			for _, size := range []int{1, 1 << 20} {
				err := c.Put(ctx, "k", make([]byte, size))
				if !errors.Is(err, client.ErrDeadlineExceeded) || !errors.Is(err, context.DeadlineExceeded) ||
					status.Code(err) != codes.DeadlineExceeded {
					t.Errorf("put of %d bytes: %v", size, err)
				}
			}
			if _, err := c.Get(ctx, "k"); !errors.Is(err, client.ErrDeadlineExceeded) {
				t.Errorf("get: %v", err)
			}
		})
	}
	t.Run("canceled", func(t *testing.T) {
		e, address := serveHeld(t)
		c := dial(t, address, client.Options{IdempotentWrites: false})
		ctx, cancel := context.WithCancel(context.Background())
		put := make(chan error, 1)
		go func() { put <- c.Put(ctx, "k", []byte("v")) }()
		awaitCount(t, &e.waits, 1)
		cancel()
		err := <-put
		var failed *client.Error
		if !errors.Is(err, context.Canceled) || !errors.As(err, &failed) || failed.Outcome != client.InDoubt ||
			failed.Code != codes.Canceled {
			t.Errorf("put that was sent: %+v", err)
		}
		err = c.Put(ctx, "k", nil)
		if !errors.Is(err, context.Canceled) || !errors.As(err, &failed) || failed.Outcome != client.NotApplied {
			t.Errorf("put that was not: %+v", err)
		}
	})
	t.Run("room", func(t *testing.T) {
		e, address := serveHeld(t)
		c := dial(t, address, client.Options{Connections: 1, MaxBytes: 4 << 10, IdempotentWrites: false})
		first := make(chan struct{})
		ctx, cancel := context.WithCancel(context.Background())
		go func() {
			defer close(first)
			c.Put(ctx, "first", nil)
		}()
		awaitCount(t, &e.waits, 1)
		limited, stop := context.WithTimeout(ctx, 50*time.Millisecond)
		defer stop()
		err := c.Put(limited, "second", nil)
		var failed *client.Error
		if !errors.As(err, &failed) || !errors.Is(err, client.ErrDeadlineExceeded) ||
			failed.Outcome != client.NotApplied {
			t.Errorf("a put for which there is no room: %+v", err)
		}
		cancel()
		<-first
	})
}

func TestClose(t *testing.T) {
	e, address := serveHeld(t)
	c := dial(t, address, client.Options{IdempotentWrites: false}) // A request for the time would wait too.
	failed := make(chan error, 2)
	for _, size := range []int{1, 1 << 20} {
		go func() { failed <- c.Put(context.Background(), "k", make([]byte, size)) }()
	}
	awaitCount(t, &e.waits, 2)
	if err := c.Close(); err != nil {
		t.Error(err)
	}
	for range 2 {
		var e *client.Error
		if err := <-failed; !errors.Is(err, client.ErrClosed) || !errors.As(err, &e) || e.Outcome != client.InDoubt {
			t.Errorf("put in flight: %+v", err)
		}
	}
	if err := c.Put(context.Background(), "k", nil); !errors.Is(err, client.ErrClosed) {
		t.Errorf("put after Close: %v", err)
	}
}

func TestCoordinatorOutOfReach(t *testing.T) {
	t.Parallel()
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	address := lis.Addr().String()
	lis.Close()
	c := dial(t, address, client.Options{MaxAttempts: 3})
	ctx := testContext(t)
	var failed *client.Error
	if err := c.Put(ctx, "k", nil); !errors.Is(err, client.ErrUnavailable) || !errors.As(err, &failed) ||
		failed.Outcome != client.NotApplied || failed.Attempts != 3 || status.Code(err) != codes.Unavailable {
		t.Errorf("put: %+v", err)
	}
	// When the coordinator has started, the client finds it.
	patient := dial(t, address, client.Options{})
	put := make(chan error, 2)
	for _, size := range []int{1, 1 << 20} { // on the stream, and as a unary RPC
		go func() { put <- patient.Put(ctx, "k", make([]byte, size)) }()
	}
	time.Sleep(500 * time.Millisecond)
	serve(t, newEngine(t), address, nil)
	for range 2 {
		if err := <-put; err != nil {
			t.Errorf("put once it is there: %v", err)
		}
	}
}

// A client of several coordinators uses those that it can reach.
func TestSeveralCoordinators(t *testing.T) {
	e := newEngine(t)
	first, stop := serve(t, e, "", nil)
	second, _ := serve(t, e, "", nil)
	c := dial(t, first+", "+second, client.Options{})
	ctx := testContext(t)
	for i := range 100 {
		if i == 50 {
			stop()
		}
		if err := c.Put(ctx, fmt.Sprint(i), nil); err != nil {
			t.Fatalf("put %d: %v", i, err)
		}
	}
	if e.effects != 100 {
		t.Errorf("%d effects of 100 writes", e.effects)
	}
}

// With idempotency keys, no operation fails or takes effect twice while coordinators
// restart and streams end. The test is not parallel, because other tests could delay
// every request for longer than a stream lives.
func TestRestartsAndAgeing(t *testing.T) {
	e := newEngine(t)
	age := func(o *grpcapi.Options) { o.MaxPipelineAge = 20 * time.Millisecond }
	address, stop := serve(t, e, "", age)
	c := dial(t, address, client.Options{IdempotentWrites: true, MaxAttempts: 100})
	ctx := testContext(t)
	var writes atomic.Int64
	done := make(chan struct{})
	var all sync.WaitGroup
	for g := range 8 {
		all.Go(func() {
			for i := 0; ; i++ {
				select {
				case <-done:
					return
				default:
				}
				if err := c.Put(ctx, fmt.Sprint(g), []byte(fmt.Sprint(i))); err != nil {
					t.Errorf("put: %v", err)
					return
				}
				writes.Add(1)
				if v, err := c.Get(ctx, fmt.Sprint(g)); err != nil || string(v) != fmt.Sprint(i) {
					t.Errorf("get: %q, %v; want %d", v, err, i)
					return
				}
			}
		})
	}
	for range 3 {
		awaitCount(t, &writes, writes.Load()+100)
		stop()
		_, stop = serve(t, e, address, age)
	}
	awaitCount(t, &writes, writes.Load()+100)
	close(done)
	all.Wait()
	if e.effects != writes.Load() {
		t.Errorf("%d effects of %d writes", e.effects, writes.Load())
	}
}

// If a coordinator dies, the outcome of its writes is unknown, and they are not retried.
func TestAConnectionThatBreaks(t *testing.T) {
	e, address := serveHeld(t)
	proxy, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	conns := make(chan net.Conn, 2)
	var copying sync.WaitGroup
	t.Cleanup(func() { // after the client has closed its connections
		proxy.Close()
		copying.Wait()
	})
	copying.Go(func() {
		for {
			in, err := proxy.Accept()
			if err != nil {
				return
			}
			out, err := net.Dial("tcp", address)
			if err != nil {
				in.Close()
				return
			}
			copying.Go(func() { pass(out, in) })
			copying.Go(func() { pass(in, out) })
			conns <- in
		}
	})
	c := dial(t, proxy.Addr().String(), client.Options{Connections: 1, IdempotentWrites: false})
	put := make(chan error, 1)
	go func() { put <- c.Put(context.Background(), "k", []byte("v")) }()
	conn := <-conns
	awaitCount(t, &e.waits, 1)
	conn.Close()
	var failed *client.Error
	err = <-put
	if !errors.As(err, &failed) || failed.Outcome != client.InDoubt || !errors.Is(err, client.ErrUnavailable) ||
		failed.Attempts != 1 {
		t.Errorf("got %+v", err)
	}
}

func pass(to, from net.Conn) {
	defer to.Close()
	defer from.Close()
	buf := make([]byte, 32<<10)
	for {
		n, err := from.Read(buf)
		if err != nil {
			return
		}
		if _, err := to.Write(buf[:n]); err != nil {
			return
		}
	}
}

// A server that is not a coordinator is reported at once, and the write is not retried.
func TestServerWithoutPipeline(t *testing.T) {
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	go server.Serve(lis)
	defer server.Stop()
	err = dial(t, lis.Addr().String(), client.Options{}).Put(testContext(t), "k", nil)
	var failed *client.Error
	if !errors.As(err, &failed) || failed.Code != codes.Unimplemented || failed.Outcome != client.NotApplied ||
		failed.Attempts > 1 {
		t.Errorf("got %#v, want UNIMPLEMENTED and not applied after one attempt", err)
	}
}

func TestConnectionsOfTheCaller(t *testing.T) {
	address, _ := serve(t, newEngine(t), "", nil)
	conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	c, err := client.New([]*grpc.ClientConn{conn}, client.Options{Tenant: "acme"})
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(c.Put(testContext(t), "k", nil), c.Close()); err != nil {
		t.Error(err)
	}
	if conn.GetState().String() == "SHUTDOWN" {
		t.Error("Close has closed a connection that is not the client's")
	}
}

func TestFaultyOptions(t *testing.T) {
	for want, opts := range map[string]client.Options{
		"negative limit": {Timeout: -1}, `level "most" is unknown`: {Level: "most"},
		"IdempotentWrites has the type string, want bool": {IdempotentWrites: "yes"},
	} {
		if _, err := client.Dial("127.0.0.1:1", opts); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	for _, address := range []string{
		"", "localhost", "http://127.0.0.1:50051", "postgres://a:1", "a:1,", "a:1:2", "a:", "a:x", "a:0", "a:65536",
		"dns:///a", "dns:///:1", "dns://a:1",
	} {
		_, err := client.Dial(address, client.Options{})
		if err == nil || !strings.Contains(err.Error(), "want HOST:PORT") {
			t.Errorf("dial %q: %v", address, err)
		}
	}
	if _, err := client.New(nil, client.Options{}); err == nil {
		t.Error("a client without connections")
	}
}

func benchmark(b *testing.B, do func(context.Context, *client.Client) error) {
	e := newMemory()
	e.states["k"] = coord.State{Exists: true, Value: make([]byte, 100)}
	address, _ := serve(b, e, "", nil)
	c := dial(b, address, client.Options{})
	ctx := context.Background()
	b.ReportAllocs()
	b.SetParallelism(64)
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			if err := do(ctx, c); err != nil {
				b.Error(err)
				return
			}
		}
	})
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "ops/s")
}

// These benchmarks run a client and a server in one process, over TCP.
func BenchmarkPut(b *testing.B) {
	value := make([]byte, 100)
	benchmark(b, func(ctx context.Context, c *client.Client) error { return c.Put(ctx, "k", value) })
}

func BenchmarkGet(b *testing.B) {
	benchmark(b, func(ctx context.Context, c *client.Client) error {
		_, err := c.Get(ctx, "k")
		return err
	})
}
