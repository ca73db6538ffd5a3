package process

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/pairdb/coordinator/ops/config"
)

func TestFailedJoinSuggestsTLS(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	cert := newCA(t).issue(t, "localhost", time.Hour)
	server := grpc.NewServer(grpc.Creds(credentials.NewServerTLSFromCert(&cert)))
	go server.Serve(l)
	defer server.Stop()

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var reported error
	err = join(ctx, config.Join{Coordinator: l.Addr().String()}, io.Discard, "n", "h:1", func(err error) {
		// A reset can overtake the end of the handshake; the next attempt reports again.
		if reported = err; strings.Contains(err.Error(), "does it want TLS?") {
			cancel()
		}
	})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("join: %v; last reported: %v", err, reported)
	}
}
