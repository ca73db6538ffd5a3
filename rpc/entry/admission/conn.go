package admission

import (
	"container/list"
	"context"
	"errors"
	"net"
	"time"

	"github.com/pairdb/coordinator/rpc/entry/rejections"
)

// Conn is a client connection that counts against a listener's limit (see Pool). The Pool may close a Conn at any
// time. A Conn is safe for concurrent use.
type Conn struct {
	net.Conn
	pool *Pool
	host string

	// pool.mu guards the following fields.
	group     *group // group is nil after the connection has left the pool.
	element   *list.Element
	since     time.Time // The connection has counted for its current tenant or host since this time.
	placed    bool      // placed is set while the connection is authenticated and counts against the limit.
	streaming bool
	timeout   *time.Timer // timeout closes an unauthenticated connection, and may be nil.
}

// Host returns the client's address without the port.
func (c *Conn) Host() string { return c.host }

// Acquire counts the connection against the connection limit, on behalf of holder, usually a tenant. A later call may
// name another holder. After ErrConnections, the protocol must tell the client and close the connection.
func (c *Conn) Acquire(holder string) error {
	loser, ok := c.acquire(holder)
	if loser != nil {
		loser.evict(rejections.ConnectionLimit)
	}
	if !ok {
		c.pool.report(c, rejections.ConnectionLimit)
		return ErrConnections
	}
	return nil
}

// acquire does the work of Acquire under the pool's lock. The result loser is a connection to close to make room,
// or nil.
func (c *Conn) acquire(holder string) (loser *Conn, ok bool) {
	p := c.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case c.group == nil:
		return nil, false
	case c.placed && c.group.name == holder:
		return nil, true
	case !c.placed && p.holders.size >= p.opts.Places:
		largest := p.holders.largest()
		if largest.Len() <= p.holders.sizeOf(holder)+1 {
			return nil, false
		}
		loser = largest.Back().Value.(*Conn)
		loser.leave()
	}
	c.leave()
	c.placed = true
	c.since = time.Now()
	p.holders.add(holder, c)
	return loser, true
}

// Yield stops counting the connection for its tenant. The connection counts as unauthenticated again.
func (c *Conn) Yield() {
	c.pool.mu.Lock()
	defer c.pool.mu.Unlock()
	if c.placed {
		c.leave()
		c.addUnauthenticated()
	}
}

// BeginStream marks an authenticated connection as used by a long response, such as a watch, until EndStream. Such
// streams may use three quarters of the connection limit. One tenant's streams may use four times the unused part of
// that share. Beyond, the error is ErrStreams.
func (c *Conn) BeginStream() error {
	p := c.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	free := p.opts.Places - p.opts.Places/4 - p.streams
	if !c.placed || c.group.streams >= 4*free {
		return ErrStreams
	}
	c.setStreaming(true)
	return nil
}

// EndStream records that the long response announced by BeginStream has ended.
func (c *Conn) EndStream() {
	c.pool.mu.Lock()
	defer c.pool.mu.Unlock()
	c.setStreaming(false)
}

// Close closes the connection, which then no longer counts against the connection limit.
func (c *Conn) Close() error {
	c.pool.mu.Lock()
	c.leave()
	c.pool.mu.Unlock()
	return c.Conn.Close()
}

// CloseWrite lets net/http deliver the last response before closing the connection.
func (c *Conn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}

// evict closes a connection that the pool has dropped, and reports the reason.
func (c *Conn) evict(reason rejections.Reason) {
	c.pool.report(c, reason)
	_ = c.Conn.Close() // The client may already have closed the connection.
}

// expire closes the connection if the connection has been unauthenticated for Options.Timeout.
func (c *Conn) expire() {
	c.pool.mu.Lock()
	late := c.group != nil && !c.placed && time.Since(c.since) >= c.pool.opts.Timeout
	if late {
		c.leave()
	}
	c.pool.mu.Unlock()
	if late {
		c.evict(rejections.AuthenticationTimeout)
	}
}

// The caller of addUnauthenticated, leave and setStreaming must hold pool.mu.
func (c *Conn) addUnauthenticated() {
	c.since = time.Now()
	c.pool.unauthenticated.add(c.host, c)
	if timeout := c.pool.opts.Timeout; timeout > 0 {
		c.timeout = time.AfterFunc(timeout, c.expire)
	}
}

func (c *Conn) leave() {
	switch {
	case c.placed:
		c.setStreaming(false)
		c.pool.holders.remove(c)
		c.placed = false
	case c.group != nil:
		c.pool.unauthenticated.remove(c)
		if c.timeout != nil {
			c.timeout.Stop()
		}
	}
}

func (c *Conn) setStreaming(streaming bool) {
	if c.streaming == streaming {
		return
	}
	change := -1
	c.streaming = streaming
	if streaming {
		change = 1
	}
	c.group.streams += change
	c.pool.streams += change
}

type contextKey struct{}

// Context is the ConnContext of an http.Server whose connections come from Pool.Listener, with or without TLS.
func Context(ctx context.Context, conn net.Conn) context.Context {
	if secured, ok := conn.(interface{ NetConn() net.Conn }); ok {
		conn = secured.NetConn()
	}
	return context.WithValue(ctx, contextKey{}, conn)
}

// From returns the connection that Context stored in ctx, or nil.
func From(ctx context.Context) *Conn {
	c, _ := ctx.Value(contextKey{}).(*Conn)
	return c
}
