package stream

import (
	"time"

	"google.golang.org/grpc/backoff"
)

// ConnectBackoff returns the delays between gRPC's attempts to connect. They stay short,
// because an operation that needs the connection cannot end them: gRPC's method for
// that has a data race with the start of a connection.
func ConnectBackoff() backoff.Config {
	return backoff.Config{BaseDelay: 20 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: 200 * time.Millisecond}
}
