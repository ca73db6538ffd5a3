package stream

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/internal/codec"
)

// MaxMessageBytes bounds a gRPC message: the largest value, the other fields,
// and room for values that are slightly too large, which handlers reject with a
// better error than gRPC's.
const MaxMessageBytes = coord.MaxValueBytes + 1<<20

// ExpectHeader is metadata like "Expect: 100-continue" in HTTP: the client sends nothing before the
// coordinator has accepted the RPC. Its value does not matter.
//
// Proxies pass on only messages at once. So an empty message accepts the RPC, because nginx with TLS
// holds back headers that no data follows. A second one announces the graceful end of a Pipeline,
// because Traefik holds back the status until the client sends something.
const ExpectHeader = "pairdb-expect"

// Flow control windows in bytes.
const (
	Window           = 1 << 20 // of a stream
	ConnectionWindow = 2 << 20
)

// ServerOptions returns the settings that all gRPC servers share.
func ServerOptions(security credentials.TransportCredentials) []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.Creds(security),
		grpc.ForceServerCodecV2(codec.New()),
		grpc.MaxRecvMsgSize(MaxMessageBytes),
		grpc.MaxSendMsgSize(MaxMessageBytes),
		grpc.MaxHeaderListSize(16 << 10),
		grpc.ConnectionTimeout(10 * time.Second),
		grpc.StaticStreamWindowSize(Window),
		grpc.StaticConnWindowSize(ConnectionWindow),
		// Clients ping every 10 s; the difference allows for early timers.
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 8 * time.Second, PermitWithoutStream: true}),
	}
}

// Stop closes connections as soon as their streams have ended, and at once when
// ctx ends. Some handlers may still run after that; the channel is closed when
// they have returned.
// The server itself would wait for connections that are silent in their handshake, so Stop
// calls closeAll, too.
func Stop(ctx context.Context, server *grpc.Server, closeAll func()) (returned <-chan struct{}) {
	stopped := make(chan struct{})
	go func() {
		server.GracefulStop()
		close(stopped)
	}()
	select {
	case <-stopped:
	case <-ctx.Done():
		closeAll()
		server.Stop()
	}
	return stopped
}
