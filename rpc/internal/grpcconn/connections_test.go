package grpcconn

import (
	"context"
	"errors"
	"net"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/pairdb/coordinator/rpc/entry/admission"
	"github.com/pairdb/coordinator/rpc/internal/stream"
)

func newConnections(places int) *Connections {
	return &Connections{Pool: admission.New(admission.Options{Places: places})}
}

func listen(t *testing.T) net.Listener {
	t.Helper()
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return lis
}

// startHealth serves the health service and returns its address.
func startHealth(t *testing.T, lis net.Listener, connections *Connections, more ...grpc.ServerOption) (address string) {
	t.Helper()
	server := grpc.NewServer(append(stream.ServerOptions(connections.Secure(nil)), more...)...)
	grpc_health_v1.RegisterHealthServer(server, health.NewServer())
	served := make(chan error, 1)
	go func() { served <- server.Serve(connections.Limit(lis)) }()
	t.Cleanup(func() {
		server.Stop()
		if err := <-served; err != nil && !errors.Is(err, grpc.ErrServerStopped) { // Stop may come first
			t.Error(err)
		}
	})
	return lis.Addr().String()
}

// askHealth returns once the server has answered on a new connection.
func askHealth(t *testing.T, address string) (*grpc.ClientConn, error) {
	t.Helper()
	conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	_, err = grpc_health_v1.NewHealthClient(conn).Check(ctx, new(grpc_health_v1.HealthCheckRequest))
	return conn, err
}

func TestConnectionsBeyondTheLimitAreClosed(t *testing.T) {
	connections := newConnections(1)
	address := startHealth(t, listen(t), connections)
	first, err := askHealth(t, address)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := askHealth(t, address); err == nil {
		t.Error("a second connection was served, want one at most")
	}
	if connections.Open() != 1 || connections.Rejected() == 0 {
		t.Errorf("%d connections are open, %d were refused", connections.Open(), connections.Rejected())
	}
	_ = first.Close()
	for end := time.Now().Add(20 * time.Second); connections.Open() != 0; time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("a closed connection is still counted")
		}
	}
	if _, err := askHealth(t, address); err != nil {
		t.Errorf("after the first connection was closed: %v", err)
	}
}

// A connection that fails its handshake is not counted any more.
func TestFailedHandshakesAreNotCounted(t *testing.T) {
	connections := newConnections(1)
	address := startHealth(t, listen(t), connections)
	for range 3 {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := conn.Write([]byte("GET / HTTP/1.1\r\nHost: example\r\n\r\n")); err != nil {
			t.Fatal(err)
		}
		for buf := make([]byte, 1024); err == nil; {
			_, err = conn.Read(buf) // the server closes the connection
		}
		_ = conn.Close()
	}
	if _, err := askHealth(t, address); err != nil {
		t.Error(err)
	}
}
