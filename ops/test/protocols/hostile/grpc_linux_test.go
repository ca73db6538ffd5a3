//go:build hostile

package hostile

import (
	"context"
	"net"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"

	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

type grpcProtocol struct{}

func withToken(ctx context.Context, token string) context.Context {
	if token == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+token)
}

// encoded is a codec for messages that are encoded already, so that attackers share their memory.
type encoded struct{}

func (encoded) Name() string                         { return "proto" }
func (encoded) Unmarshal(mem.BufferSlice, any) error { return nil }
func (encoded) Marshal(v any) (mem.BufferSlice, error) {
	return mem.BufferSlice{mem.SliceBuffer(v.([]byte))}, nil
}

func encode(m interface{ MarshalVT() ([]byte, error) }) []byte {
	b, _ := m.MarshalVT() // these messages are valid
	return b
}

// call starts RPCs on a connection. Request returns the method and the message of each.
func (grpcProtocol) call(
	ctx context.Context, conn net.Conn, token string, count int, request func(i int) (string, []byte),
) {
	once := make(chan net.Conn, 1)
	once <- conn
	channel, err := grpc.NewClient("passthrough:///target", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithStaticStreamWindowSize(64<<10),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
			select {
			case conn := <-once:
				return conn, nil
			default:
				return nil, net.ErrClosed
			}
		}))
	if err != nil {
		return
	}
	defer channel.Close()
	for i := range count {
		method, message := request(i)
		kind := &grpc.StreamDesc{
			ServerStreams: true, ClientStreams: method == pb.CoordinatorService_Pipeline_FullMethodName,
		}
		stream, err := channel.NewStream(withToken(ctx, token), kind, method, grpc.ForceCodecV2(encoded{}))
		if err != nil {
			break
		}
		_ = stream.SendMsg(message) // attackers ignore errors
	}
	<-ctx.Done()
}

func (p grpcProtocol) signIn(ctx context.Context, conn net.Conn, token string) {
	p.call(ctx, conn, token, 1, func(int) (string, []byte) {
		return pb.CoordinatorService_ReadKeyValue_FullMethodName, encode(
			&pb.ReadKeyValueRequest{TenantId: "bad", Key: "absent"})
	})
}

var grpcUpload = sync.OnceValue(func() []byte {
	return encode(&pb.WriteKeyValueRequest{TenantId: "bad", Key: "upload", Value: uploaded})
})

func (p grpcProtocol) upload(ctx context.Context, conn net.Conn, token string) {
	p.call(ctx, conn, token, 4, func(int) (string, []byte) {
		return pb.CoordinatorService_WriteKeyValue_FullMethodName, grpcUpload()
	})
}

func (p grpcProtocol) readEach(ctx context.Context, conn net.Conn, token string) {
	p.call(ctx, conn, token, manyReads, func(i int) (string, []byte) {
		return pb.CoordinatorService_ReadKeyValue_FullMethodName, encode(&pb.ReadKeyValueRequest{
			TenantId: "bad", Key: largeKey(i),
		})
	})
}

func (p grpcProtocol) readAll(ctx context.Context, conn net.Conn, token string) {
	pipeline := new(pb.PipelineRequest)
	batch := &pb.BatchReadRequest{TenantId: "bad"}
	for i := range manyReads {
		batch.Keys = append(batch.Keys, largeKey(i))
		pipeline.Operations = append(pipeline.Operations, &pb.PipelineOperation{
			Id: uint64(i), Kind: pb.PipelineOperation_KIND_READ, TenantId: "bad", Key: largeKey(i),
		})
	}
	p.call(ctx, conn, token, 2, func(i int) (string, []byte) {
		if i == 0 {
			return pb.CoordinatorService_BatchRead_FullMethodName, encode(batch)
		}
		return pb.CoordinatorService_Pipeline_FullMethodName, encode(pipeline)
	})
}

func (p grpcProtocol) watch(ctx context.Context, conn net.Conn, token string) {
	p.call(ctx, conn, token, 32, func(int) (string, []byte) {
		return pb.CoordinatorService_WatchKeys_FullMethodName, encode(&pb.WatchKeysRequest{
			TenantId: "bad", IncludeValues: true,
		})
	})
}

func (grpcProtocol) connect(address, token string) (client, func(), error) {
	channel, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDisableRetry())
	return grpcClient{pb.NewCoordinatorServiceClient(channel), token}, func() { channel.Close() }, err
}

type grpcClient struct {
	service pb.CoordinatorServiceClient
	token   string
}

func (c grpcClient) put(ctx context.Context, key string, value []byte) error {
	_, err := c.service.WriteKeyValue(withToken(ctx, c.token),
		&pb.WriteKeyValueRequest{TenantId: "good", Key: key, Value: value})
	return err
}

func (c grpcClient) get(ctx context.Context, key string) ([]byte, error) {
	response, err := c.service.ReadKeyValue(withToken(ctx, c.token),
		&pb.ReadKeyValueRequest{TenantId: "good", Key: key})
	return response.GetValue(), err
}
