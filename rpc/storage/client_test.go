package storage

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
)

func version(timestamp int64, value []byte) coord.Version {
	v := coord.Version{Value: value}
	v.Timestamp = timestamp
	v.Writer = coord.Writer{ID: "c1", Incarnation: 1}
	v.Clock = coord.Clock{{ID: "c1", Counter: 1, Updated: timestamp}}
	return v
}

func applyCall(key string, v coord.Version, caller coord.Caller) *coord.Call {
	return &coord.Call{
		Kind: coord.CallApply, Intent: coord.IntentWrite, Keyspace: "t", Key: key, Token: plainToken("t", key),
		Deadline: time.Now().Add(10 * time.Second), Version: v, Caller: caller,
	}
}

func readCall(key string, in time.Duration, caller coord.Caller) *coord.Call {
	return &coord.Call{Kind: coord.CallRead, Keyspace: "t", Key: key, Token: plainToken("t", key),
		Deadline: time.Now().Add(in), Caller: caller}
}

func wantKind(t *testing.T, err error, rejected, unavailable bool) {
	t.Helper()
	if errors.Is(err, coord.ErrReplicaRejected) != rejected ||
		errors.Is(err, coord.ErrReplicaUnavailable) != unavailable {
		t.Errorf("got error %v, want one that is refused: %t, unavailable: %t", err, rejected, unavailable)
	}
}

func TestErrorsOfAReplicaKeepTheirKind(t *testing.T) {
	replica := newMemoryReplica()
	client := startNode(t, replica).connect(Options{})
	done := make(ended, 1)
	for _, c := range []struct {
		err   error
		kinds []error
		not   []error
	}{
		{
			fmt.Errorf("%w: too new", coord.ErrReplicaRejected), []error{coord.ErrReplicaRejected},
			[]error{coord.ErrReplicaUnavailable, coord.ErrDiskFull},
		},
		{
			fmt.Errorf("%w: 3 MiB left", coord.ErrDiskFull), []error{coord.ErrReplicaRejected, coord.ErrDiskFull},
			[]error{coord.ErrReplicaUnavailable},
		},
		{
			notSent("restarted"), []error{coord.ErrReplicaRejected, coord.ErrReplicaUnavailable},
			[]error{coord.ErrDiskFull},
		},
		{
			fmt.Errorf("%w: closing", coord.ErrReplicaUnavailable), []error{coord.ErrReplicaUnavailable},
			[]error{coord.ErrReplicaRejected},
		},
		{
			fmt.Errorf("%w: bad head", coord.ErrCorrupt), []error{coord.ErrReplicaUnavailable, coord.ErrCorrupt},
			[]error{coord.ErrReplicaRejected},
		},
		{errors.New("unexpected"), []error{coord.ErrReplicaUnavailable}, []error{coord.ErrReplicaRejected}},
	} {
		replica.failWith(c.err)
		client.Do(applyCall("k", version(1, nil), done))
		got := done.wait(t).Err
		for _, kind := range c.kinds {
			if !errors.Is(got, kind) {
				t.Errorf("%v arrived as %v, which is not %v", c.err, got, kind)
			}
		}
		for _, kind := range c.not {
			if errors.Is(got, kind) {
				t.Errorf("%v arrived as %v, which is %v", c.err, got, kind)
			}
		}
		if got == nil || got.Error() != c.err.Error() {
			t.Errorf("%v arrived with the text %v", c.err, got)
		}
	}
}

func TestUnconnectedNodeRejectsAtOnce(t *testing.T) {
	lis := listen(t)
	address := lis.Addr().String()
	lis.Close()
	client, err := Dial(Options{Address: address, NodeID: "storage-1"})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	done := make(ended, 1)
	client.Do(readCall("k", time.Hour, done))
	wantKind(t, done.wait(t).Err, true, true)
	must.Eventually(t, "the client reports why", func() bool {
		err := client.Unavailable()
		return err != nil && strings.Contains(err.Error(), "connection refused") &&
			strings.Contains(err.Error(), "storage-1")
	})
	if _, err := coord.Describe(testContext(t), client); !errors.Is(err, coord.ErrReplicaUnavailable) {
		t.Errorf("describe: got %v", err)
	}
	scan := coord.ScanRequest{Span: ring.Everything(), Keyspace: "t", Limit: 1}
	_, err = coord.Ask(testContext(t), client, coord.Header{}, scan)
	if !errors.Is(err, coord.ErrReplicaUnavailable) {
		t.Errorf("scan: got %v", err)
	}
}

func TestReturnedNodeIsUsedSoon(t *testing.T) {
	replica := newMemoryReplica()
	node := startNode(t, replica)
	client := node.connect(Options{})
	done := make(ended, 100)

	replica.hold()
	for i := range 10 {
		client.Do(applyCall(fmt.Sprint(i), version(int64(i+1), []byte("v")), done))
	}
	must.Eventually(t, "the calls have arrived", func() bool { return replica.waits() == 10 })
	client.Do(readCall("3", 10*time.Second, done))
	must.Eventually(t, "the read has arrived", func() bool { return replica.waits() == 11 })
	node.kill()
	for range 11 {
		call := done.wait(t)
		wantKind(t, call.Err, call.Kind == coord.CallRead, true) // a read has no effect
	}
	replica.release()
	must.Eventually(t, "the client notices", func() bool { return client.Unavailable() != nil })
	node.start()
	must.Eventually(t, "the node is used again", func() bool { return client.Unavailable() == nil })
	client.Do(readCall("3", 10*time.Second, done))
	if c := done.wait(t); c.Err != nil || string(c.Held.Value) != "v" {
		t.Errorf("read %q, %v", c.Held.Value, c.Err)
	}
	must.Eventually(t, "large values are carried again", func() bool { return client.large.unavailable() == nil })
}

func TestFullQueueRejectsAtOnce(t *testing.T) {
	onBothStreams(t, func(t *testing.T, start starter) {
		replica := newMemoryReplica()
		client := start(t, replica).connect(Options{MaxCalls: 8, MaxBytes: 100_000})
		done := make(ended, 100)
		replica.hold()
		for range 8 {
			client.Do(readCall("k", 10*time.Second, done))
		}
		client.Do(readCall("k", 10*time.Second, done))
		wantKind(t, done.wait(t).Err, true, true)
		replica.release()
		for range 8 {
			if err := done.wait(t).Err; err != nil {
				t.Error(err)
			}
		}
		replica.hold()
		client.Do(applyCall("k", version(1, make([]byte, 90_000)), done))
		client.Do(applyCall("k", version(1, make([]byte, 20_000)), done))
		wantKind(t, done.wait(t).Err, true, true)
		replica.release()
		if err := done.wait(t).Err; err != nil {
			t.Error(err)
		}
	})
}

func TestFewLargeValuesAreInFlight(t *testing.T) {
	replica := newMemoryReplica()
	client := startNode(t, replica).connect(Options{MaxLargeInFlight: 2})
	done := make(ended, 10)
	replica.hold()
	const calls = 5
	for i := range calls {
		client.Do(applyCall(fmt.Sprint(i), version(1, make([]byte, largeValue+1)), done))
	}
	must.Eventually(t, "two calls have arrived", func() bool { return replica.waits() == 2 })
	client.Do(readCall("small", 10*time.Second, done))
	must.Eventually(t, "a small operation has arrived", func() bool { return replica.waits() == 3 })
	for range calls + 1 {
		if n := replica.waits(); n > 3 {
			t.Errorf("%d calls are in flight, want at most two with large values", n)
		}
		replica.releaseOne()
		if err := done.wait(t).Err; err != nil {
			t.Error(err)
		}
	}
}

func TestOneKeyspaceLeavesRoomForLargeValues(t *testing.T) {
	replica := newMemoryReplica()
	client := startNode(t, replica).connect(Options{MaxLargeCalls: 5})
	done := make(ended, 10)
	replica.hold()
	for i, keyspace := range []string{"a", "a", "a", "a", "a", "b"} {
		call := applyCall(fmt.Sprint(i), version(1, make([]byte, largeValue+1)), done)
		call.Keyspace = keyspace
		client.Do(call)
	}
	if rejected := done.wait(t); rejected.Key != "4" || rejected.Err == nil {
		t.Errorf("call %s ended first, with %v; want the fifth one rejected", rejected.Key, rejected.Err)
	}
	replica.release()
	for range 5 {
		if call := done.wait(t); call.Err != nil {
			t.Errorf("keyspace %s: %v", call.Keyspace, call.Err)
		}
	}
}

func TestDeadlinesAreSwept(t *testing.T) {
	onBothStreamsInVirtualTime(t, func(t *testing.T, start starter) {
		replica := newMemoryReplica()
		client := start(t, replica).connect(Options{HungAfter: time.Hour})
		done := make(ended, 100)
		replica.hold()
		began := time.Now()
		client.Do(readCall("k", 50*time.Millisecond, done))
		wantKind(t, done.wait(t).Err, false, true)
		if took := time.Since(began); took < 50*time.Millisecond {
			t.Errorf("the call ended after %v, before its deadline", took)
		}
		// Its late response must not meet the call that now has its place.
		next := applyCall("other", version(7, []byte("v")), done)
		client.Do(next)
		must.Eventually(t, "the next call waits too", func() bool { return replica.waits() == 2 })
		replica.release()
		if c := done.wait(t); c != next || c.Err != nil || c.Held.Timestamp != 7 {
			t.Errorf("got %+v, want the answer to the apply", c)
		}
		client.Do(readCall("k", -time.Second, done))
		wantKind(t, done.wait(t).Err, true, true)
		select {
		case c := <-done:
			t.Errorf("a call ended twice: %+v", c)
		default:
		}
	})
}

func TestCallsOnASilentNodeAreRejectedUntilItResponds(t *testing.T) {
	onBothStreamsInVirtualTime(t, func(t *testing.T, start starter) {
		replica := newMemoryReplica()
		client := start(t, replica).connect(Options{HungAfter: 50 * time.Millisecond})
		done := make(ended, 100)
		for _, wakes := range []func(){replica.release, replica.forget} {
			replica.hold()
			client.Do(readCall("k", 20*time.Millisecond, done))
			wantKind(t, done.wait(t).Err, false, true)
			must.Eventually(t, "the node counts as hung", func() bool {
				err := client.Unavailable()
				return err != nil && strings.Contains(err.Error(), "silent")
			})
			client.Do(readCall("k", time.Minute, done))
			wantKind(t, done.wait(t).Err, true, true)
			wakes()
			must.Eventually(t, "the node is used again", func() bool { return client.Unavailable() == nil })
			client.Do(readCall("k", 10*time.Second, done))
			if err := done.wait(t).Err; err != nil {
				t.Error(err)
			}
		}
	})
}

func TestIdleNodeIsNotHung(t *testing.T) {
	onBothStreamsInVirtualTime(t, func(t *testing.T, start starter) {
		client := start(t, newMemoryReplica()).connect(Options{HungAfter: 20 * time.Millisecond})
		done := make(ended, 1)
		for range 5 {
			client.Do(readCall("k", 10*time.Second, done))
			if err := done.wait(t).Err; err != nil {
				t.Fatal(err)
			}
			time.Sleep(50 * time.Millisecond)
			if err := client.Unavailable(); err != nil {
				t.Errorf("after a pause: %v", err)
			}
		}
	})
}

func TestLargeValuesHaveTheirOwnStream(t *testing.T) {
	replica := newMemoryReplica()
	node := startNode(t, replica)
	client := node.connect(Options{})
	done := make(ended, 10)
	large := bytes.Repeat([]byte("0123456789abcdef"), 10<<16)
	client.Do(applyCall("large", version(5, large), done))
	if c := done.wait(t); c.Err != nil || c.Held.Timestamp != 5 || c.Held.Value != nil {
		t.Fatalf("apply: %v, held %v with %d bytes", c.Err, &c.Held.Head, len(c.Held.Value))
	}
	client.Do(readCall("large", 10*time.Second, done))
	if c := done.wait(t); c.Err != nil || !bytes.Equal(c.Held.Value, large) {
		t.Errorf("read: %v, %d bytes", c.Err, len(c.Held.Value))
	}

	s := greet(t, node.address)
	op := &storagepb.Operation{Id: 1, Kind: storagepb.Kind_KIND_READ, Keyspace: "t", Key: "large",
		Token: uint64(plainToken("t", "large")), TimeoutMs: 5000}
	if err := s.Send(&storagepb.ExchangeRequest{Operations: []*storagepb.Operation{op}}); err != nil {
		t.Fatal(err)
	}
	m, err := s.Recv()
	if err != nil || len(m.Replies) != 1 || m.Replies[0].Code != storagepb.Code_CODE_LARGE_VALUE ||
		m.Replies[0].Held != nil {
		t.Errorf("a large value on the stream for small ones: %v, %v", m, err)
	}
	if err := s.CloseSend(); err != nil {
		t.Fatal(err)
	}
	if m, err := s.Recv(); err != io.EOF {
		t.Errorf("after the end: %v, %v", m, err)
	}
}

// greet opens a stream of operations without a Client.
func greet(t *testing.T, address string) storagepb.StorageService_ExchangeClient {
	t.Helper()
	s, err := storagepb.NewStorageServiceClient(dial(t, address)).Exchange(testContext(t))
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Send(&storagepb.ExchangeRequest{Hello: &storagepb.CoordinatorHello{}}); err != nil {
		t.Fatal(err)
	}
	if m, err := s.Recv(); err != nil || m.Hello.GetId() != "storage-1" {
		t.Fatalf("the node answers %v, %v", m, err)
	}
	return s
}

func TestMalformedOperationsAreRejected(t *testing.T) {
	replica := newMemoryReplica()
	node := startNode(t, replica)
	s := greet(t, node.address)
	whole := func() *storagepb.Operation {
		return &storagepb.Operation{Kind: storagepb.Kind_KIND_APPLY, Keyspace: "t", Key: "k", TimeoutMs: 5000,
			Intent: storagepb.Intent_INTENT_WRITE,
			Version: &storagepb.Version{
				Timestamp: 1, WriterId: "c1", Clock: []*storagepb.ClockEntry{{Id: "c1", Counter: 1, Updated: 1}},
			}}
	}
	spoils := []func(*storagepb.Operation){
		func(o *storagepb.Operation) { o.Kind = 9 },
		func(o *storagepb.Operation) { o.TimeoutMs = 0 },
		func(o *storagepb.Operation) { o.Key = strings.Repeat("k", keyname.MaxBytes+1) },
		func(o *storagepb.Operation) { o.Intent = 0 },
		func(o *storagepb.Operation) { o.Version = nil },
		func(o *storagepb.Operation) { o.Version.Timestamp = 0 },
		func(o *storagepb.Operation) { o.Version.WriterId = "" },
		func(o *storagepb.Operation) { o.Version.Clock = append(o.Version.Clock, o.Version.Clock[0]) },
		func(o *storagepb.Operation) { o.Version.Clock[0].Updated = 2 },
		func(o *storagepb.Operation) {
			o.Version.Tombstone = true
			o.Version.Value = []byte("v")
		},
	}
	batch := new(storagepb.ExchangeRequest)
	for i, spoil := range spoils {
		op := whole()
		op.Id = uint64(i + 1)
		spoil(op)
		batch.Operations = append(batch.Operations, op)
	}
	if err := s.Send(batch); err != nil {
		t.Fatal(err)
	}
	for seen := 0; seen < len(spoils); {
		m, err := s.Recv()
		if err != nil {
			t.Fatal(err)
		}
		for _, r := range m.Replies {
			if !errors.Is(errorOf(r), coord.ErrReplicaRejected) || r.Failure.Text == "" {
				t.Errorf("operation %d: answered %v", r.Id, r)
			}
			seen++
		}
	}
	if replica.started.Load() != 0 {
		t.Error("the replica was called")
	}
}

func TestTooManyOperationsEndTheStream(t *testing.T) {
	replica := newMemoryReplica()
	s := greet(t, startNode(t, replica).address)
	request := &storagepb.ExchangeRequest{Operations: make([]*storagepb.Operation, maxBatchOperations+1)}
	for i := range request.Operations {
		request.Operations[i] = &storagepb.Operation{Id: uint64(i)}
	}
	if err := s.Send(request); err != nil {
		t.Fatal(err)
	}
	m, err := s.Recv()
	if status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), "operations, want at most") {
		t.Errorf("got %v, %v", m, err)
	}
	if replica.started.Load() != 0 {
		t.Error("the replica was called")
	}
}

func TestStaleRingContainsTheEpoch(t *testing.T) {
	replica := newMemoryReplica()
	client := startNode(t, replica).connect(Options{})
	done := make(ended, 1)
	replica.failWith(fmt.Errorf("apply: %w", &coord.StaleRingError{Epoch: 1 << 40}))
	client.Do(applyCall("k", version(1, nil), done))
	err := done.wait(t).Err
	var stale *coord.StaleRingError
	if !errors.As(err, &stale) || stale.Epoch != 1<<40 {
		t.Errorf("got %v, want the epoch of the ring", err)
	}
	wantKind(t, err, true, false)
}

func TestScanPagesAreCut(t *testing.T) {
	replica := newMemoryReplica()
	pad := strings.Repeat("k", 1000)
	const keys = 6000
	for i := range keys {
		key := fmt.Sprintf("%s%06d", pad, i)
		replica.held[coord.Position{Token: plainToken("t", key), Keyspace: "t", Key: key}] = version(int64(i+1), nil)
	}
	client := startNode(t, replica).connect(Options{})
	var after *coord.Position
	seen := 0
	pages := 0
	for {
		page, err := coord.Ask(testContext(t), client, coord.Header{}, coord.ScanRequest{
			Span: ring.Everything(), Keyspace: "t", After: after, Limit: coord.MaxScanPage,
		})
		if err != nil {
			t.Fatal(err)
		}
		for _, item := range page.Items {
			if after != nil && item.Position.Compare(*after) <= 0 {
				t.Fatal("items are out of order")
			}
			p := item.Position
			after = &p
		}
		seen = seen + len(page.Items)
		pages = pages + 1
		if page.Next == nil {
			break
		}
		after = page.Next
	}
	if seen != keys || pages < 2 {
		t.Errorf("%d keys in %d pages, want %d in more than one", seen, pages, keys)
	}
	scan := coord.ScanRequest{Span: ring.Everything(), Keyspace: "t", Limit: 0}
	_, err := coord.Ask(testContext(t), client, coord.Header{}, scan)
	if err == nil {
		t.Error("a scan of no keys was accepted")
	}
}

func TestCloseFinishesCallsInFlight(t *testing.T) {
	onBothStreams(t, func(t *testing.T, start starter) {
		replica := newMemoryReplica()
		client := start(t, replica).connect(Options{})
		done := make(ended, 10)
		replica.hold()
		client.Do(readCall("k", time.Hour, done))
		must.Eventually(t, "the call has arrived", func() bool { return replica.waits() == 1 })
		if err := client.Close(); err != nil {
			t.Error(err)
		}
		if err := done.wait(t).Err; !errors.Is(err, coord.ErrReplicaUnavailable) {
			t.Errorf("got %v", err)
		}
		replica.release()
	})
}

func TestStopFinishesCallsInFlight(t *testing.T) {
	onBothStreams(t, func(t *testing.T, start starter) {
		replica := newMemoryReplica()
		node := start(t, replica)
		client := node.connect(Options{})
		health := grpc_health_v1.NewHealthClient(dial(t, node.address))
		s, err := health.Check(testContext(t), &grpc_health_v1.HealthCheckRequest{})
		if err != nil || s.Status != grpc_health_v1.HealthCheckResponse_SERVING {
			t.Errorf("health: %v, %v", s, err)
		}
		done := make(ended, 10)
		replica.hold()
		client.Do(applyCall("k", version(1, nil), done))
		must.Eventually(t, "the call has arrived", func() bool { return replica.waits() == 1 })
		stopped := make(chan struct{})
		go func() {
			node.server.Stop(testContext(t))
			close(stopped)
		}()
		must.Eventually(t, "the server stops", node.server.isStopping)
		client.Do(readCall("k", 10*time.Second, done))
		wantKind(t, done.wait(t).Err, true, true)
		replica.release()
		if err := done.wait(t).Err; err != nil {
			t.Error(err)
		}
		<-stopped
	})
}

// A node that shuts down leaves no write in doubt: it has either answered it, or never
// started it.
func TestStopLeavesNothingInDoubt(t *testing.T) {
	onBothStreams(t, func(t *testing.T, start starter) {
		node := start(t, newMemoryReplica())
		client := node.connect(Options{})
		var writers sync.WaitGroup
		var answered atomic.Int64
		for w := range 64 {
			writers.Go(func() {
				done := make(ended, 1)
				for i := int64(1); ; i++ {
					client.Do(applyCall(fmt.Sprint(w), version(i, nil), done))
					if err := done.wait(t).Err; err != nil {
						wantKind(t, err, true, true)
						return
					}
					answered.Add(1)
				}
			})
		}
		must.Eventually(t, "writes are answered", func() bool { return answered.Load() > 1000 })
		node.server.Stop(testContext(t))
		writers.Wait()
	})
}

func TestConnectionsAreLimited(t *testing.T) {
	server, err := NewServer(ServerOptions{Replica: newMemoryReplica(), MaxConnections: 1})
	if err != nil {
		t.Fatal(err)
	}
	lis := listen(t)
	go server.Serve(lis)
	defer server.Stop(testContext(t))
	first, err := net.Dial("tcp", lis.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer first.Close()
	must.Eventually(t, "one connection is open", func() bool { return server.Connections() == 1 })
	conn := dial(t, lis.Addr().String())
	_, err = storagepb.NewStorageServiceClient(conn).Describe(testContext(t), &storagepb.DescribeRequest{})
	if status.Code(err) != codes.Unavailable || server.connections.Rejected() == 0 {
		t.Errorf("got %v, %d connections refused", err, server.connections.Rejected())
	}
}

func TestNodeHasConnectionsForAHundredCoordinators(t *testing.T) {
	server := must.Value(NewServer(ServerOptions{Replica: newMemoryReplica()}))(t)
	lis := listen(t)
	go server.Serve(lis)
	t.Cleanup(func() { server.Stop(context.Background()) })

	const connections = 4 * 100
	for range connections {
		client := storagepb.NewStorageServiceClient(dial(t, lis.Addr().String()))
		must.Value(client.Describe(t.Context(), &storagepb.DescribeRequest{}))(t)
	}
	if open := server.Connections(); open != connections {
		t.Errorf("got %d open connections, want %d", open, connections)
	}
}

// tally counts finished calls.
type tally struct {
	sync.WaitGroup
	mu     sync.Mutex
	failed error
}

func (c *tally) Done(call *coord.Call) {
	if call.Err != nil {
		c.mu.Lock()
		c.failed = call.Err
		c.mu.Unlock()
	}
	c.WaitGroup.Done()
}

func TestManyCallsAtOnce(t *testing.T) {
	replica := newMemoryReplica()
	client := startNode(t, replica).connect(Options{})
	var all tally
	const writers, each = 8, 400
	all.Add(writers * each)
	for w := range writers {
		go func() {
			for i := range each {
				client.Do(applyCall(fmt.Sprint(w, "-", i), version(int64(i+1), []byte("value")), &all))
			}
		}()
	}
	all.Wait()
	if all.failed != nil {
		t.Fatal(all.failed)
	}
	if len(replica.held) != writers*each {
		t.Errorf("%d keys are held, want %d", len(replica.held), writers*each)
	}
}

// loop is a caller that starts its call again until enough have ended.
type loop struct {
	client *Client
	left   chan struct{}
	end    *sync.WaitGroup
	b      *testing.B
}

func (l *loop) Done(c *coord.Call) {
	if c.Err != nil {
		l.b.Error(c.Err)
		l.end.Done()
		return
	}
	select {
	case <-l.left:
		c.Deadline = time.Now().Add(10 * time.Second)
		l.client.Do(c)
	default:
		l.end.Done()
	}
}

// BenchmarkStream measures operations on one node over loopback, 64 at a
// time, with client and server in this process.
func BenchmarkStream(b *testing.B) {
	for _, kind := range []coord.CallKind{coord.CallHead, coord.CallRead, coord.CallApply} {
		b.Run(kind.String(), func(b *testing.B) {
			replica := newMemoryReplica()
			client := startNode(b, replica).connect(Options{})
			done := make(ended, 1)
			client.Do(applyCall("key-0001", version(1, make([]byte, 100)), done))
			done.wait(b)
			const atOnce = 64
			l := &loop{client: client, left: make(chan struct{}, b.N), end: new(sync.WaitGroup), b: b}
			for range b.N {
				l.left <- struct{}{}
			}
			l.end.Add(atOnce)
			b.ReportAllocs()
			b.ResetTimer()
			for range atOnce {
				c := applyCall("key-0001", version(2, make([]byte, 100)), l)
				c.Kind = kind
				client.Do(c)
			}
			l.end.Wait()
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "ops/s")
		})
	}
}

// plainToken returns the token of a key whose tenant has no partitions.
func plainToken(tenant, key string) ring.Token { return ring.Partitioner{Tenant: tenant}.Token(key) }
