// Package frontend serves a coordinator of a test cluster. It puts in front of the engine what package process does in
// production: the gate, the administrative API, and a gRPC server.
//
// Invalid options are a mistake in the test, and cause a panic.
//
// The package is tested through its users: go test ./ops/test/clients/goclient ./ops/test/operations
package frontend

import (
	"context"
	"errors"
	"net"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"

	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/internal/wiring"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/admin"
	"github.com/pairdb/coordinator/rpc/grpcapi"
)

// socketBytes is how much a connection in memory buffers in each direction.
const socketBytes = 64 << 10

// Frontend is what the servers of all protocols call. A test may also call it directly.
type Frontend struct {
	Parts *entry.Engine // Parts are the parts of the engine behind Gate.
	Gate  *entry.Gate
	Admin *admin.Service
}

// New returns the frontend of an engine. To replace some of the engine's parts, set options.Engine.
//
// If e is nil, administrative requests fail. If options.Engine is nil too, the gate stays closed, as during a start.
func New(e *engine.Coordinator, options entry.Options) *Frontend {
	if options.Engine == nil && e != nil {
		options.Engine = wiring.Gate(e)
	}
	gate, err := entry.New(options)
	if err != nil {
		panic(err)
	}
	service := admin.New(gate, func() *admin.Engine { return wiring.Admin(e, options.Engine) })
	return &Frontend{Parts: options.Engine, Gate: gate, Admin: service}
}

// Server is a running gRPC server, which the test must stop.
type Server struct {
	grpc     *grpcapi.Server
	listener net.Listener
	wait     func() error
}

// Serve serves gRPC in memory, and so works in virtual time. Each adjustment may change the server's options.
func (f *Frontend) Serve(adjustments ...func(*grpcapi.Options)) *Server {
	return f.ServeOn(bufconn.Listen(socketBytes), adjustments...)
}

// ServeOn is like Serve, with a listener of the caller.
func (f *Frontend) ServeOn(listener net.Listener, adjustments ...func(*grpcapi.Options)) *Server {
	options := grpcapi.Options{Gate: f.Gate, Admin: f.Admin}
	for _, adjust := range adjustments {
		adjust(&options)
	}
	server, err := grpcapi.New(options)
	if err != nil {
		panic(err)
	}

	served := make(chan error, 1)
	go func() { served <- server.Serve(listener) }()
	return &Server{grpc: server, listener: listener, wait: sync.OnceValue(func() error { return <-served })}
}

// Dial opens a connection to the server.
func (s *Server) Dial(ctx context.Context) (net.Conn, error) {
	if memory, ok := s.listener.(*bufconn.Listener); ok {
		return memory.DialContext(ctx)
	}
	address := s.listener.Addr()
	return new(net.Dialer).DialContext(ctx, address.Network(), address.String())
}

// DialOptions lead a client to the server, from any address such as "passthrough:///c1".
func (s *Server) DialOptions() []grpc.DialOption {
	dial := func(ctx context.Context, _ string) (net.Conn, error) { return s.Dial(ctx) }
	return []grpc.DialOption{grpc.WithContextDialer(dial)}
}

// Stop stops the server, and fails if it has to cut off requests because ctx ends. Stop may be called again.
func (s *Server) Stop(ctx context.Context) error { return errors.Join(s.grpc.Stop(ctx), s.Wait()) }

// Wait returns when the server no longer accepts connections. The error is nil if Stop was the reason.
func (s *Server) Wait() error { return s.wait() }
