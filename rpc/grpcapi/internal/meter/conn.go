// Package meter limits the memory of all streams of a gRPC connection together; gRPC limits only each stream.
// The package parses the HTTP/2 frame headers (RFC 9113) in both directions. A stream is charged for the bytes
// that have arrived and are not decoded yet, and for the bytes that are encoded and not written yet.
package meter

import (
	"bufio"
	"errors"
	"net"
	"sync"
	"time"
)

const (
	// allowance is how many bytes a connection may hold without being charged to a shared memory budget.
	allowance = 64 << 10
	// streamBytes is the fixed charge for an open stream's state and goroutine.
	streamBytes = 12 << 10
	// endTimeout is how long a rejected stream may take to end. The connection is not read
	// meanwhile, and is closed if the time runs out.
	endTimeout = 5 * time.Second
)

// Memory is a memory budget that several connections share.
type Memory interface {
	MayGrow(held, more int) bool
	Hold(bytes int)
}

// Conn is the server's side of a connection, after TLS decryption. Reads are buffered. Read returns
// no more than the rest of one frame, so that Open knows which frame the server is handling.
type Conn struct {
	net.Conn
	in     *bufio.Reader
	unread int // unread is how many bytes of the current frame Read has not returned yet.
	out    scanner

	mu      sync.Mutex
	memory  Memory // memory is the shared budget to charge. If nil, the connection may hold only 64 KiB (allowance).
	streams map[uint32]*Stream
	newest  uint32 // newest is the id of the last stream that the client has opened.
	bytes   int    // bytes is the memory that is counted for all streams of the connection.
	closed  bool
}

// New wraps conn. buffer is the size of the read buffer in bytes.
func New(conn net.Conn, buffer int) *Conn {
	return &Conn{Conn: conn, in: bufio.NewReaderSize(conn, buffer), unread: prefaceBytes, streams: map[uint32]*Stream{}}
}

// Use charges the connection's memory beyond the first 64 KiB to the budget m. Use must be called at most once.
func (c *Conn) Use(m Memory) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.memory = m
	m.Hold(max(c.bytes-allowance, 0))
}

// Open begins to count the memory of the stream whose headers were just read, or returns nil if memory is exhausted.
func (c *Conn) Open() *Stream {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed || !c.mayGrow(0, streamBytes) {
		return nil
	}
	s := &Stream{conn: c, id: c.newest}
	c.streams[s.id] = s
	c.add(s.bytes())
	return s
}

var errNoRoom = errors.New("a stream that holds too much memory does not end")

func (c *Conn) Read(p []byte) (int, error) {
	if c.unread == 0 {
		header, err := c.in.Peek(headerBytes)
		if err != nil {
			return 0, err
		}
		f := parseFrame(header)
		if ended := c.receive(f); ended != nil {
			select {
			case <-ended:
			case <-time.After(endTimeout):
				return 0, errNoRoom
			}
		}
		c.unread = headerBytes + f.length
	}
	n, err := c.in.Read(p[:min(len(p), c.unread)])
	c.unread -= n
	return n, err
}

// receive counts a frame from the client. If the frame exceeds the memory limit, receive rejects the stream, and
// returns a channel that is closed when the stream has ended.
func (c *Conn) receive(f frame) (ended <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.streams[f.stream]
	switch {
	case f.kind == headersFrame:
		c.newest = max(c.newest, f.stream)
	case s == nil:
	case f.kind == resetFrame:
		s.end()
	case f.kind == dataFrame:
		// A stream's final frame is never rejected for lack of memory, because a handler that knows that the request
		// has arrived (Stream.Complete) no longer expects a rejection.
		last := f.last && !s.complete
		if !last && !c.mayGrow(s.received, f.length) {
			return s.reject()
		}
		s.complete = s.complete || last
		s.count(f.length, 0)
	}
	return nil
}

func (c *Conn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.out.scan(p[:n], c.sent)
	return n, err
}

// sent updates the memory that is counted for a stream, after the server has written a frame.
func (c *Conn) sent(f frame) {
	switch s := c.streams[f.stream]; {
	case s == nil:
	case f.kind == resetFrame, f.kind == headersFrame && f.last:
		s.end()
	case f.kind == dataFrame:
		s.count(0, -f.length)
	}
}

// Close closes the connection, and returns the memory counted for its streams to the budget.
func (c *Conn) Close() error {
	c.mu.Lock()
	c.closed = true
	for _, s := range c.streams {
		s.end()
	}
	c.mu.Unlock()
	return c.Conn.Close()
}

func (c *Conn) mayGrow(held, more int) bool {
	return c.bytes+more <= allowance || (c.memory != nil && c.memory.MayGrow(held, more))
}

func (c *Conn) add(bytes int) {
	if change := max(c.bytes+bytes, allowance) - max(c.bytes, allowance); change != 0 && c.memory != nil {
		c.memory.Hold(change)
	}
	c.bytes += bytes
}
