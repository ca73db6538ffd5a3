package api

import (
	"context"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"

	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/internal/codec"
)

// The allocations that an operation may need, without those of gRPC and the
// engine. They copy no values: the request refers to the memory that gRPC has
// received. An operation of a stream needs one for its names and value together.
const (
	unaryAllocations     = 10
	pipelinedAllocations = 1
)

// handlerOf returns the handler of a method that gRPC calls.
func handlerOf(tb testing.TB, server *Server, name string) grpc.MethodHandler {
	tb.Helper()
	for _, m := range pb.CoordinatorService_ServiceDesc.Methods {
		if m.MethodName == name {
			return server.service.unary(entry.MethodNamed(name), m.Handler)
		}
	}
	tb.Fatalf("no method %s", name)
	return nil
}

// unaryCall returns a function that handles an encoded request and encodes the answer.
func unaryCall(tb testing.TB, name string, request codec.Message) func() {
	server := newServer(tb, entry.Options{Engine: &instant{value: make([]byte, 100)}, Observe: func(*entry.Call) {}})
	tb.Cleanup(server.grpc.Stop)
	raw := make([]byte, request.SizeVT())
	if _, err := request.MarshalToSizedBufferVT(raw); err != nil {
		tb.Fatal(err)
	}
	data, fast := mem.BufferSlice{mem.SliceBuffer(raw)}, codec.New()
	handle := handlerOf(tb, server, name)
	decode := func(m any) error { return fast.Unmarshal(data, m) }
	encode := func(m any) {
		answer, err := fast.Marshal(m)
		if err != nil {
			tb.Fatal(err)
		}
		answer.Free()
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
	tb.Cleanup(cancel)
	return func() {
		response, err := handle(server.service, ctx, decode, nil)
		if err != nil {
			tb.Fatal(err)
		}
		encode(response)
	}
}

var (
	aWrite  = &pb.WriteKeyValueRequest{TenantId: "tenant", Key: "some-key-0001", Value: make([]byte, 100)}
	aDelete = &pb.DeleteKeyValueRequest{TenantId: "tenant", Key: "some-key-0001"}
	aRead   = &pb.ReadKeyValueRequest{TenantId: "tenant", Key: "some-key-0001"}
)

func TestAllocationBudget(t *testing.T) {
	if raceEnabled {
		t.Log("the race detector allocates; the budget is checked without it")
		return
	}
	for name, request := range map[string]codec.Message{entry.WriteKey.Name: aWrite, entry.DeleteKey.Name: aDelete, entry.ReadKey.Name: aRead} {
		if n := testing.AllocsPerRun(1000, unaryCall(t, name, request)); n > unaryAllocations {
			t.Errorf("%s: %.1f allocations, the budget is %d", name, n, unaryAllocations)
		}
	}
	const batch = 64
	for _, kind := range []pb.PipelineOperation_Kind{kindWrite, kindDelete, kindRead} {
		raw := pipelineMessage(t, kind, batch)
		server := newServer(t, entry.Options{Engine: &instant{value: make([]byte, 100)}, Observe: func(*entry.Call) {}})
		const messages = 100
		n := testing.AllocsPerRun(10, func() {
			if err := newPipeline(server.service, &endless{raw: raw, left: messages}).run(); err != nil {
				t.Fatal(err)
			}
		}) / (messages * batch)
		// This includes the share of the stream and the message.
		if n > pipelinedAllocations+0.5 {
			t.Errorf("pipelined %v: %.2f allocations, the budget is %d", kind, n, pipelinedAllocations)
		}
		server.grpc.Stop()
	}
}

func benchmarkUnary(b *testing.B, name string, request codec.Message) {
	call := unaryCall(b, name, request)
	b.ReportAllocs()
	for b.Loop() {
		call()
	}
}

// These benchmarks measure a handler from the encoded request to the encoded answer,
// without gRPC and with an engine that does nothing.
func BenchmarkUnaryWrite(b *testing.B) { benchmarkUnary(b, entry.WriteKey.Name, aWrite) }
func BenchmarkUnaryRead(b *testing.B)  { benchmarkUnary(b, entry.ReadKey.Name, aRead) }
