package grpcconn

import (
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"
)

// oneConnection keeps the connection that it has accepted.
type oneConnection struct {
	net.Listener
	accepted chan net.Conn
}

func (l *oneConnection) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err == nil {
		l.accepted <- conn
	}
	return conn, err
}

// The kernel gives up a peer that acknowledges nothing.
func TestTCPUserTimeoutIsSet(t *testing.T) {
	const want = 7 * time.Second
	lis := &oneConnection{listen(t), make(chan net.Conn, 1)}
	address := startHealth(t, lis, newConnections(10), grpc.KeepaliveParams(keepalive.ServerParameters{Timeout: want}))
	if _, err := askHealth(t, address); err != nil {
		t.Fatal(err)
	}
	raw, err := (<-lis.accepted).(*net.TCPConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	var timeout int
	if controlErr := raw.Control(func(fd uintptr) {
		timeout, err = unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT)
	}); controlErr != nil || err != nil {
		t.Fatal(controlErr, err)
	}
	if timeout != int(want.Milliseconds()) {
		t.Errorf("TCP_USER_TIMEOUT is %d ms, want %v", timeout, want)
	}
}
