package stream

import (
	"time"

	"google.golang.org/grpc/backoff"
)

// ConnectBackoff returns the delays between gRPC's attempts to connect. The delays stay short, because an operation
// that needs the connection cannot skip a delay: gRPC's ResetConnectBackoff has a data race with connecting.
func ConnectBackoff() backoff.Config {
	return backoff.Config{
		BaseDelay: 20 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: 200 * time.Millisecond,
	}
}
