package stream

import (
	"net"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
)

// Connections counts the open connections of a server and closes those beyond
// a limit as they arrive. All methods are safe for concurrent use.
type Connections struct {
	max      int64
	open     atomic.Int64
	rejected atomic.Int64
}

// NewConnections allows max connections at a time.
func NewConnections(max int) *Connections { return &Connections{max: int64(max)} }

// Open returns the number of open connections.
func (c *Connections) Open() int { return int(c.open.Load()) }

// Rejected returns the number of connections that were closed because of the limit.
func (c *Connections) Rejected() int64 { return c.rejected.Load() }

// Limit returns a listener that closes a connection beyond the limit before it accepts
// the next one, so that a burst cannot take all file descriptors. Its server must use
// the credentials of Secure.
func (c *Connections) Limit(l net.Listener) net.Listener { return &limitedListener{l, c} }

type limitedListener struct {
	net.Listener
	connections *Connections
}

func (l *limitedListener) Accept() (net.Conn, error) {
	for c := l.connections; ; {
		conn, err := l.Listener.Accept()
		if err != nil || c.open.Add(1) <= c.max {
			return conn, err
		}
		c.open.Add(-1)
		c.rejected.Add(1)
		_ = conn.Close() // nothing was written
	}
}

// Secure returns server credentials that notice when a connection from Limit ends.
// Without tls, connections are plaintext.
//
// The listener cannot notice it: gRPC sets TCP_USER_TIMEOUT only if the listener
// returns a *net.TCPConn.
func (c *Connections) Secure(tls credentials.TransportCredentials) credentials.TransportCredentials {
	if tls == nil {
		tls = insecure.NewCredentials()
	}
	return &countingCredentials{tls, c}
}

type countingCredentials struct {
	credentials.TransportCredentials
	connections *Connections
}

// ServerHandshake stops counting a connection whose handshake fails; gRPC then closes it.
func (c *countingCredentials) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	conn, info, err := c.TransportCredentials.ServerHandshake(raw)
	if err != nil {
		c.connections.open.Add(-1)
		return nil, nil, err
	}
	return &countedConn{Conn: conn, open: &c.connections.open}, info, nil
}

// Clone copies the credentials; both count the same connections.
func (c *countingCredentials) Clone() credentials.TransportCredentials {
	return &countingCredentials{c.TransportCredentials.Clone(), c.connections}
}

type countedConn struct {
	net.Conn
	open *atomic.Int64
	once sync.Once
}

func (c *countedConn) Close() error {
	c.once.Do(func() { c.open.Add(-1) })
	return c.Conn.Close()
}
