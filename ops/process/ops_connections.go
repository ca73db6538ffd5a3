package process

import (
	"net"
	"net/http"
	"sync"
)

// connectionLimit bounds the open connections of a server. At the limit, a new one takes
// the place of the one that has been idle for longest, so a health probe is always
// served. A new connection is idle until its first request has begun.
type connectionLimit struct {
	max int

	mu     sync.Mutex
	events int
	idle   map[net.Conn]int // the event with which it became idle; 0 while it is active
}

func newConnectionLimit(max int) *connectionLimit {
	return &connectionLimit{max: max, idle: map[net.Conn]int{}}
}

// changed is the server's http.Server.ConnState.
func (c *connectionLimit) changed(conn net.Conn, state http.ConnState) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.events++
	switch state {
	case http.StateNew:
		c.idle[conn] = c.events
		if len(c.idle) > c.max {
			c.closeOldest()
		}
	case http.StateClosed, http.StateHijacked:
		delete(c.idle, conn)
	default:
		if _, open := c.idle[conn]; open { // otherwise it is being closed
			c.idle[conn] = 0
			if state == http.StateIdle {
				c.idle[conn] = c.events
			}
		}
	}
}

// closeOldest closes the connection that has been idle for longest: the new one if
// all others are active.
func (c *connectionLimit) closeOldest() {
	var oldest net.Conn
	for conn, since := range c.idle {
		if since != 0 && (oldest == nil || since < c.idle[oldest]) {
			oldest = conn
		}
	}
	delete(c.idle, oldest)
	_ = oldest.Close() // the server reports nothing about it either
}
