package process

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/pairdb/coordinator/ops/config"
	"github.com/pairdb/coordinator/ops/internal/service"
)

func TestRemovedNodeDoesNotLogThatItJoined(t *testing.T) {
	var log strings.Builder
	s := newScope(hclog.New(&hclog.LoggerOptions{Output: &log}), func(error) {})
	tried := make(chan struct{})
	s.keepJoining(func(context.Context) error { close(tried); return coord.ErrNodeRemoved })
	<-tried
	err := s.close(nil)
	if err != nil || strings.Contains(log.String(), "joined") || strings.Contains(log.String(), "trying again") {
		t.Errorf("the log says: %s", &log)
	}
}

func TestSupersededDiskEndsTheRestarts(t *testing.T) {
	for refusal, final := range map[error]bool{engine.ErrSuperseded: true, coord.ErrWrongCluster: false} {
		failed := make(chan error, 1)
		s := newScope(hclog.NewNullLogger(), func(err error) { failed <- err })
		s.keepJoining(func(context.Context) error { return errors.New("join: " + refusal.Error()) })
		if err := s.close(<-failed); service.EndsRestarts(err) != final {
			t.Errorf("%v: want that the restarts end: %v", err, final)
		}
	}
}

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
	// A reset can overtake the end of the handshake; the next attempt reports again.
	for {
		err := join(ctx, config.Join{Coordinator: l.Addr().String()}, io.Discard, "n", "h:1")
		if err == nil || ctx.Err() != nil {
			t.Fatalf("join: %v", err)
		}
		if strings.Contains(err.Error(), "does it want TLS?") {
			return
		}
	}
}
