package grpcapi

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/fakeengine"
	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
)

// A trace is recorded and sent if the client asks for it, also if the request fails.
// Otherwise nothing is recorded.
func TestTraceTravelsInTheTrailer(t *testing.T) {
	var traced bool
	engine := &script{
		write: func(_ context.Context, r coord.WriteRequest) (coord.WriteResult, error) {
			traced = r.Trace != nil
			return coord.WriteResult{}, nil
		},
		read: func(_ context.Context, r coord.ReadRequest) (coord.ReadResult, error) {
			traced = r.Trace != nil
			return coord.ReadResult{}, coord.ErrKeyNotFound
		},
	}
	client := startClient(t, engine)
	ctx := testContext(t)
	asking := metadata.AppendToOutgoingContext(ctx, "pairdb-trace", "1")
	calls := map[string]func(context.Context, ...grpc.CallOption) error{
		"write": func(ctx context.Context, o ...grpc.CallOption) error {
			_, err := client.WriteKeyValue(ctx, &pb.WriteKeyValueRequest{TenantId: "t", Key: "k"}, o...)
			return err
		},
		"delete": func(ctx context.Context, o ...grpc.CallOption) error {
			_, err := client.DeleteKeyValue(ctx, &pb.DeleteKeyValueRequest{TenantId: "t", Key: "k"}, o...)
			return err
		},
		"read": func(ctx context.Context, o ...grpc.CallOption) error {
			_, err := client.ReadKeyValue(ctx, &pb.ReadKeyValueRequest{TenantId: "t", Key: "k"}, o...)
			return err
		},
	}
	for name, call := range calls {
		var trailer metadata.MD
		if err := call(ctx, grpc.Trailer(&trailer)); (err != nil) != (name == "read") {
			t.Errorf("%s: %v", name, err)
		}
		if traced || len(trailer.Get(traceTrailer)) != 0 {
			t.Errorf("%s is traced though nobody asked", name)
		}
		_ = call(asking, grpc.Trailer(&trailer))
		sent := trailer.Get(traceTrailer)
		if !traced || len(sent) != 1 {
			t.Fatalf("%s: traced %t, trailer %v", name, traced, trailer)
		}
		if err := proto.Unmarshal([]byte(sent[0]), new(pb.Trace)); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestTraceThatIsTooLongIsCut(t *testing.T) {
	m := &pb.Trace{LeftOut: 2}
	for range 100 {
		m.Steps = append(m.Steps, &pb.TraceStep{Kind: "reply", Error: strings.Repeat("e", 200)})
	}
	limitTrace(m)
	if size := proto.Size(m); size > maxTraceBytes || size < maxTraceBytes-300 || int(m.LeftOut)+len(m.Steps) != 102 {
		t.Errorf("%d bytes, %d steps, %d left out", size, len(m.Steps), m.LeftOut)
	}
}

func TestExplain(t *testing.T) {
	engine := &script{explain: func(tenant, key string, level coord.Level) (coord.Explanation, error) {
		if tenant != "shop" || key != "cart" || level != coord.All {
			t.Errorf("asked for %s, %s at %v", tenant, key, level)
		}
		return coord.Explanation{
			Epoch: 7, Token: 1 << 63, ReplicationFactor: 3, Level: coord.All, HedgeAfter: 2 * time.Millisecond,
			Replicas: []coord.ExplainedReplica{
				{
					Node:        coord.StorageNode{ID: "storage-2", Host: "::1", Port: 7000},
					Place:       2,
					Latency:     time.Millisecond,
					P95:         3 * time.Millisecond,
					Outstanding: 4,
				},
				{
					Node:        coord.StorageNode{ID: "storage-1"},
					Place:       1,
					Standing:    coord.Down,
					Unavailable: errors.New("refused\xff"),
					Backlog:     coord.HintBacklog{Hints: 5, DirtyRanges: 6},
				},
			},
			Levels: []coord.ExplainedLevel{{Level: coord.One, Need: 1, Met: true}, {Level: coord.All, Need: 3}},
		}, nil
	}}
	client := startClient(t, engine)
	ctx := testContext(t)
	got, err := client.Explain(ctx, &pb.ExplainRequest{TenantId: "shop", Key: "cart", Consistency: "all"})
	want := &pb.ExplainResponse{
		TenantId: "shop", Key: "cart", Epoch: 7, Token: 1 << 63, ReplicationFactor: 3, Consistency: "all",
		HedgeAfterUs: 2000, PartitionBy: "key",
		Replicas: []*pb.ExplainedReplica{
			{
				NodeId: "storage-2", Address: "[::1]:7000", Place: 2, Standing: "preferred", LatencyUs: 1000,
				P95Us: 3000, Outstanding: 4,
			},
			{
				NodeId: "storage-1", Address: ":0", Place: 1, Standing: "down", UnavailableReason: "refused\uFFFD",
				Hints: 5, DirtyRanges: 6,
			},
		},
		Levels: []*pb.ExplainedLevel{{Consistency: "one", Need: 1, Met: true}, {Consistency: "all", Need: 3}},
	}
	if err != nil || !proto.Equal(got, want) {
		t.Errorf("got %v, %v\nwant %v", got, err, want)
	}
	_, err = client.Explain(ctx, &pb.ExplainRequest{TenantId: "shop", Key: ""})
	failureOf(t, err).want(t, codes.InvalidArgument, "INVALID_REQUEST", "")
	_, err = client.Explain(ctx, &pb.ExplainRequest{TenantId: "shop", Key: "cart", Consistency: "most"})
	failureOf(t, err).want(t, codes.InvalidArgument, "INVALID_REQUEST", "")
}

// An operation that asks for a trace gets it with its response, also if it fails. The
// number of operations in flight with a trace is limited.
func TestPipelinedOperationsAreTraced(t *testing.T) {
	engine := &held{instant: instant{}}
	_, conn := start(t, entry.Options{Engine: fakeengine.Parts(engine)})
	p := openPipe(t, testContext(t), conn)
	read := func(id uint64, trace bool) *pb.PipelineOperation {
		return &pb.PipelineOperation{Id: id, Kind: kindRead, TenantId: "t", Key: fmt.Sprint(id), Trace: trace}
	}
	const asking = maxPipelineTraces + 3
	var ops []*pb.PipelineOperation
	for id := range uint64(asking) {
		ops = append(ops, read(id, true))
	}
	p.send(append(ops, read(asking, false))...)
	must.Eventually(t, "all are in flight", func() bool { return engine.waits() == asking+1 })
	for id := range asking + 1 {
		engine.answer(fmt.Sprint(id), "v")
	}
	for id, a := range p.take(asking + 1) {
		if want := id < maxPipelineTraces; (a.Trace != nil) != want || a.Status != nil {
			t.Errorf("operation %d: trace %v, want one: %t", id, a.Trace, want)
		}
	}
	p.send(read(500, true))
	must.Eventually(t, "it is in flight", func() bool { return engine.waits() == 1 })
	engine.answer("500", "v")
	if a := p.next(); a.Trace == nil {
		t.Error("a trace that is done still takes the place of another")
	}
	failing := read(501, true)
	failing.TenantId = ""
	p.send(failing, read(502, true))
	must.Eventually(t, "it is in flight", func() bool { return engine.waits() == 1 })
	engine.answer("502", "v")
	if got := p.take(2); got[501].Trace != nil || got[501].Status == nil || got[502].Trace == nil {
		t.Errorf("one that is refused and one that is not: %v", got)
	}
}

// sending is a stream that calls a function in place of sending a message.
type sending struct {
	grpc.ServerStream
	send func()
}

func (sending) Context() context.Context { return context.Background() }
func (s sending) SendMsg(any) error      { s.send(); return nil }

func TestTraceSlotIsFreeBeforeTheResponse(t *testing.T) {
	server, _ := start(t, entry.Options{Engine: fakeengine.Parts(&instant{})})
	var p *pipeline
	during := int64(-1)
	p = newPipeline(server.service, sending{send: func() { during = p.traces.Load() }})
	p.traces.Store(1)
	if err := errors.Join(server.service.gate.Traffic.Enter(1), p.send([]*pipelined{{traced: true}})); err != nil {
		t.Fatal(err)
	}
	if after := p.traces.Load(); during != 0 || after != 0 {
		t.Errorf("%d slots are taken while the response is sent, and %d afterwards", during, after)
	}
}

// followed is a Tracing that samples the operations with a parent, and writes.
type followed struct {
	mu    sync.Mutex
	ended []string
}

func (*followed) Failed(context.Context, string) {}
func (*followed) Request(_ context.Context, tenant, key string, _ coord.Level) *coord.Trace {
	return new(coord.Trace)
}

func (*followed) Within(ctx context.Context, _ coord.TraceContext) context.Context { return ctx }

func (f *followed) Operation(
	_ context.Context, parent, method, tenant, key string, level coord.Level,
) (*coord.Trace, func(entry.Code, string)) {
	if parent == "" && method != entry.WriteKey.Name {
		return nil, nil
	}
	return new(coord.Trace), func(code entry.Code, reason string) {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.ended = append(f.ended,
			fmt.Sprint(parent, " ", method, " ", tenant, "/", key, " ", level, " ", code, " ", reason))
	}
}

// Each operation of a stream or batch has a span that ends once, with its result. The
// client does not get traces that are recorded only for spans.
func TestOperationsAreSpans(t *testing.T) {
	tracing := new(followed)
	engine := &script{
		read: func(_ context.Context, r coord.ReadRequest) (coord.ReadResult, error) {
			if (r.Trace != nil) != (r.Key == "sampled") {
				t.Errorf("%s: traced %t", r.Key, r.Trace != nil)
			}
			return coord.ReadResult{}, coord.ErrKeyNotFound
		},
		write: func(_ context.Context, r coord.WriteRequest) (coord.WriteResult, error) {
			if r.Trace == nil {
				t.Error("the write of a batch is not traced")
			}
			return coord.WriteResult{}, nil
		},
	}
	_, conn := start(t, entry.Options{Engine: fakeengine.Parts(engine), Tracing: tracing})
	ctx := testContext(t)
	p := openPipe(t, ctx, conn)
	p.send(&pb.PipelineOperation{
		Id: 1, Kind: kindRead, TenantId: "t", Key: "sampled", Traceparent: "parent", Consistency: "one",
	},
		&pb.PipelineOperation{Id: 2, Kind: kindRead, TenantId: "t", Key: "other"})
	for id, a := range p.take(2) {
		if a.Trace != nil {
			t.Errorf("operation %d: its trace was sent", id)
		}
	}
	_, err := pb.NewCoordinatorServiceClient(conn).BatchWrite(ctx, &pb.BatchWriteRequest{
		TenantId: "t", Consistency: "all",
		Items: []*pb.BatchWriteItem{{Key: "k"}},
	})
	if err != nil {
		t.Fatal(err)
	}
	want := []string{"parent ReadKeyValue t/sampled one NotFound KEY_NOT_FOUND", " WriteKeyValue t/k all OK "}
	tracing.mu.Lock()
	defer tracing.mu.Unlock()
	if fmt.Sprint(tracing.ended) != fmt.Sprint(want) {
		t.Errorf("ended %q, want %q", tracing.ended, want)
	}
}
