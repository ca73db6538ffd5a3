package stream

import (
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
)

// DialOptions returns the settings that all gRPC clients share.
func DialOptions(security credentials.TransportCredentials) []grpc.DialOption {
	return []grpc.DialOption{
		grpc.WithTransportCredentials(security),
		grpc.WithNoProxy(),
		grpc.WithStaticStreamWindowSize(Window),
		grpc.WithStaticConnWindowSize(ConnectionWindow),
		grpc.WithConnectParams(grpc.ConnectParams{
			// The delays stay short, because an operation that needs the connection cannot skip a delay:
			// gRPC's ResetConnectBackoff has a data race with connecting.
			Backoff: backoff.Config{
				BaseDelay: 20 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: 200 * time.Millisecond,
			},
			MinConnectTimeout: 2 * time.Second,
		}),
	}
}
