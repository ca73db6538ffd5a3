package storage

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
	"github.com/pairdb/coordinator/rpc/internal/codec"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
)

// stuckStream is a stream that receives one operation after another, and sends
// no reply before proceed is closed.
type stuckStream struct {
	grpc.ServerStream
	ctx      context.Context
	count    int  // of operations
	breaks   bool // with ctx, after count; else it ends normally
	received atomic.Int64
	proceed  chan struct{}

	served, rejected int // They count the replies.
}

func newStuckStream(ctx context.Context, count int) *stuckStream {
	return &stuckStream{ctx: ctx, count: count, proceed: make(chan struct{})}
}

func (s *stuckStream) Context() context.Context { return s.ctx }

func (s *stuckStream) RecvMsg(m any) error {
	n := s.received.Load()
	if n == int64(s.count) {
		if s.breaks {
			<-s.ctx.Done()
			return s.ctx.Err()
		}
		return io.EOF
	}
	s.received.Add(1)
	request := m.(*codec.Inbound).Message.(*storagepb.ExchangeRequest)
	request.Operations = append(request.Operations, &storagepb.Operation{
		Id: uint64(n + 1), Kind: storagepb.Kind_KIND_READ,
		Keyspace: "t", Key: "k", Token: uint64(plainToken("t", "k")), TimeoutMs: 30_000,
	})
	return nil
}

func (s *stuckStream) SendMsg(m any) error {
	select {
	case <-s.proceed:
	case <-s.ctx.Done():
		return s.ctx.Err()
	}
	for _, r := range m.(*storagepb.ExchangeResponse).Replies {
		switch err := errorOf(r); {
		case err == nil:
			s.served++
		case errors.Is(err, coord.ErrReplicaRejected):
			s.rejected++
		}
	}
	return nil
}

func replicaWithValue(size int) *memoryReplica {
	r := newMemoryReplica()
	r.held[coord.Position{Token: plainToken("t", "k"), Keyspace: "t", Key: "k"}] = version(1, make([]byte, size))
	return r
}

func TestSlowReaderHoldsBoundedMemory(t *testing.T) {
	const size, most, count = 100_000, 1 << 20, 1000
	virtualtime.Test(t, func(t *testing.T) {
		server, err := NewServer(ServerOptions{Replica: replicaWithValue(size), MaxBytes: most})
		if err != nil {
			t.Fatal(err)
		}
		stream := newStuckStream(t.Context(), count)
		x := newExchange(server, stream)
		over := make(chan error, 1)
		go func() { over <- x.run() }()
		synctest.Wait()
		if n := stream.received.Load(); n > most/size+10 {
			t.Errorf("%d reads of %d bytes were accepted while no reply was sent, with a bound of %d bytes",
				n, size, most)
		}
		if _, n := x.InFlight(); n > 2*most {
			t.Errorf("%d bytes wait, with a bound of %d", n, most)
		}
		close(stream.proceed)
		if err := <-over; err != nil {
			t.Errorf("the stream ended with %v", err)
		}
		if stream.served != count {
			t.Errorf("answered %v, want %d in all", stream.served, count)
		}
		server.Stop(t.Context())
	})
}

func TestReadsBeyondTheLimitOfBytesAreRejected(t *testing.T) {
	const size, most, count = 100_000, 1 << 20, 200
	virtualtime.Test(t, func(t *testing.T) {
		replica := replicaWithValue(size)
		server, err := NewServer(ServerOptions{Replica: replica, MaxBytes: most})
		if err != nil {
			t.Fatal(err)
		}
		stream := newStuckStream(t.Context(), count)
		x := newExchange(server, stream)
		over := make(chan error, 1)
		replica.hold() // all are taken before the first is answered
		go func() { over <- x.run() }()
		synctest.Wait()
		replica.release()
		synctest.Wait()
		if _, n := x.InFlight(); n > 2*most {
			t.Errorf("%d bytes wait, with a bound of %d", n, most)
		}
		close(stream.proceed)
		if err := <-over; err != nil {
			t.Errorf("the stream ended with %v", err)
		}
		ok := stream.served
		no := stream.rejected
		if ok == 0 || no == 0 || ok+no != count {
			t.Errorf("served %d and rejected %d, want some of each kind, %d in all", ok, no, count)
		}
		server.Stop(t.Context())
	})
}

func TestABrokenStreamReleasesItsOperations(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		replica := replicaWithValue(100)
		server, err := NewServer(ServerOptions{Replica: replica, MaxOperations: 10})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		stream := newStuckStream(ctx, 10)
		stream.breaks = true
		x := newExchange(server, stream)
		over := make(chan error, 1)
		replica.hold()
		go func() { over <- x.run() }()
		synctest.Wait()
		if n := replica.waits(); n != 10 {
			t.Errorf("%d operations are in flight, want 10", n)
		}
		cancel()
		if err := <-over; err == nil {
			t.Error("the stream ended without an error")
		}
		replica.release()
		synctest.Wait()
		if n, _ := x.InFlight(); n != 0 {
			t.Errorf("%d operations are in flight after the end", n)
		}
		server.Stop(context.Background())
	})
}

func TestOperationsInFlightAreLimited(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		replica := replicaWithValue(100)
		server, err := NewServer(ServerOptions{Replica: replica, MaxOperations: 10})
		if err != nil {
			t.Fatal(err)
		}
		stream := newStuckStream(t.Context(), 100)
		close(stream.proceed)
		x := newExchange(server, stream)
		over := make(chan error, 1)
		replica.hold()
		go func() { over <- x.run() }()
		synctest.Wait()
		if n := replica.waits(); n != 10 {
			t.Errorf("%d operations are in flight, want 10", n)
		}
		replica.release()
		if err := <-over; err != nil || stream.served != 100 {
			t.Errorf("the stream ended with %v, answered %v", err, stream.served)
		}
		server.Stop(context.Background())
	})
}

func TestReplyToAnApplyRepeatsTheVersionOnlyIfItMust(t *testing.T) {
	sent := version(2, nil)
	stripped := sent
	stripped.Stripped = true
	for name, tc := range map[string]struct {
		held     coord.Version
		wantFlag bool
	}{
		"the same version":         {held: sent, wantFlag: true},
		"a higher version":         {held: version(3, nil)},
		"a copy without its value": {held: stripped},
	} {
		conn := dial(t, startNode(t, describing{&steady{held: tc.held}}).address)
		s, err := storagepb.NewStorageServiceClient(conn).Exchange(testContext(t))
		must.Succeed(t, err)
		b := new(batch)
		b.add(1, applyCall("k", sent, nil), time.Minute, false)
		hello := &storagepb.ExchangeRequest{Hello: &storagepb.CoordinatorHello{KnowsHoldsSent: true}}

		var m *storagepb.ExchangeResponse
		for _, request := range []*storagepb.ExchangeRequest{hello, &b.message} {
			must.Succeed(t, s.Send(request))
			m, err = s.Recv()
			must.Succeed(t, err)
		}
		if r := m.Replies[0]; r.HoldsSent != tc.wantFlag || (r.Held == nil) != tc.wantFlag {
			t.Errorf("%s: the reply is %v", name, r)
		}
	}
}

// describing gives a replica the description that a greeting needs.
type describing struct{ coord.Replica }

func (r describing) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	if _, ok := req.(coord.DescribeRequest); ok {
		return coord.NodeDescription{ID: "storage-1"}, nil
	}
	return r.Replica.Ask(ctx, h, req)
}
