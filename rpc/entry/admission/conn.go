package admission

import (
	"container/list"
	"context"
	"errors"
	"net"
	"time"

	"github.com/pairdb/coordinator/rpc/entry/rejections"
)

// Conn is a connection in a pool, which may close it at any time. It is safe for concurrent use.
type Conn struct {
	net.Conn
	pool *Pool
	host string

	// The pool's lock protects these.
	group     *group // nil when it has left the pool
	element   *list.Element
	since     time.Time // when it joined the group
	placed    bool      // the group is that of a holder
	streaming bool
	timeout   *time.Timer // of a stranger; may be nil
}

// Host returns the client's address without the port.
func (c *Conn) Host() string { return c.host }

// Acquire gives the connection a place, or passes its place to another holder. If it fails with
// ErrConnections, the protocol tells the client and closes the connection.
func (c *Conn) Acquire(holder string) error {
	loser, ok := c.claim(holder)
	if loser != nil {
		loser.evict(rejections.ConnectionLimit)
	}
	if !ok {
		c.pool.report(c, rejections.ConnectionLimit)
		return ErrConnections
	}
	return nil
}

// claim returns the connection whose place c has taken, if any.
func (c *Conn) claim(holder string) (loser *Conn, ok bool) {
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
	c.placed, c.since = true, time.Now()
	p.holders.add(holder, c)
	return loser, true
}

// Yield gives up the connection's place. It is a stranger again.
func (c *Conn) Yield() {
	c.pool.mu.Lock()
	defer c.pool.mu.Unlock()
	if c.placed {
		c.leave()
		c.becomeStranger()
	}
}

// BeginStream marks a connection with a place as used by a long response, until EndStream. It
// fails with ErrStreams if that would leave too little for others: streams may use three quarters
// of the places, and those of one holder four times as many as remain of these.
func (c *Conn) BeginStream() error {
	p := c.pool
	p.mu.Lock()
	free := p.opts.Places - p.opts.Places/4 - p.streams
	ok := c.placed && c.group.streams < 4*free
	if ok {
		c.setStreaming(true)
	}
	p.mu.Unlock()
	if !ok {
		return ErrStreams
	}
	return nil
}

// EndStream is called when the long response has ended.
func (c *Conn) EndStream() {
	c.pool.mu.Lock()
	defer c.pool.mu.Unlock()
	c.setStreaming(false)
}

// Close closes the connection and frees its place.
func (c *Conn) Close() error {
	c.pool.mu.Lock()
	c.leave()
	c.pool.mu.Unlock()
	return c.Conn.Close()
}

// CloseWrite lets net/http deliver its last response before it closes the connection.
func (c *Conn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}

// evict closes a connection that has left the pool.
func (c *Conn) evict(reason rejections.Reason) {
	c.pool.report(c, reason)
	_ = c.Conn.Close() // the client may have closed it, too
}

// expire closes the connection if it has been a stranger for too long.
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

// becomeStranger is called with the pool's lock, like leave and setStreaming.
func (c *Conn) becomeStranger() {
	c.since = time.Now()
	c.pool.strangers.add(c.host, c)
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
		c.pool.strangers.remove(c)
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
	if c.streaming = streaming; streaming {
		change = 1
	}
	c.group.streams += change
	c.pool.streams += change
}

type contextKey struct{}

// Context is the ConnContext of an http.Server whose connections come from Pool.Listener. They may
// be wrapped in TLS.
func Context(ctx context.Context, conn net.Conn) context.Context {
	if secured, ok := conn.(interface{ NetConn() net.Conn }); ok {
		conn = secured.NetConn()
	}
	return context.WithValue(ctx, contextKey{}, conn)
}

// From returns the connection in a context that is derived from Context, and nil for others.
func From(ctx context.Context) *Conn {
	c, _ := ctx.Value(contextKey{}).(*Conn)
	return c
}
