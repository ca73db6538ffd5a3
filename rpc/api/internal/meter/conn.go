// Package meter counts the memory that the streams of a gRPC connection hold, which gRPC limits
// only for each stream. It follows the headers of the HTTP/2 frames (RFC 9113) in both directions.
// A stream holds what has arrived and is not decoded yet, and what is encoded and not written yet.
package meter

import (
	"bufio"
	"errors"
	"net"
	"sync"
	"time"
)

const (
	// allowance is how many bytes a connection may hold without a Memory, and beside it.
	allowance = 64 << 10
	// streamBytes is what an open stream is counted with, for its state and its goroutine.
	streamBytes = 12 << 10
	// endTimeout is how long a stream may take to end after it was rejected. Nothing is read
	// meanwhile, and afterwards the connection is closed.
	endTimeout = 5 * time.Second
)

// Memory is the memory that a connection shares with others.
type Memory interface {
	MayGrow(held, more int) bool
	Hold(bytes int)
}

// Conn is the server's side of a connection, without TLS. It buffers what it reads. Read returns
// no more than the rest of one frame, so that Open knows which frame the server is handling.
type Conn struct {
	net.Conn
	in     *bufio.Reader
	unread int // bytes of the current frame
	out    scanner

	mu      sync.Mutex
	memory  Memory // nil: there is only the allowance
	streams map[uint32]*Stream
	newest  uint32 // the id of the last stream that the client has opened
	bytes   int    // of all streams
	closed  bool
}

// New returns a connection with a read buffer of this size.
func New(conn net.Conn, buffer int) *Conn {
	return &Conn{Conn: conn, in: bufio.NewReaderSize(conn, buffer), unread: prefaceBytes, streams: map[uint32]*Stream{}}
}

// Use sets the memory for everything beyond the allowance. It is called at most once.
func (c *Conn) Use(m Memory) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.memory = m
	m.Hold(max(c.bytes-allowance, 0))
}

// Open begins to count the stream whose headers were just read. It returns nil if there is no room.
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

// receive counts a frame of the client. If there is no room for it, receive rejects its stream, and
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
		// The handler may already rely on getting the last frame of a stream.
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

// sent counts a frame of the server.
func (c *Conn) sent(f frame) {
	switch s := c.streams[f.stream]; {
	case s == nil:
	case f.kind == resetFrame, f.kind == headersFrame && f.last:
		s.end()
	case f.kind == dataFrame:
		s.count(0, -f.length)
	}
}

// Close closes the connection and frees its memory.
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
	return c.bytes+more <= allowance || c.memory != nil && c.memory.MayGrow(held, more)
}

func (c *Conn) add(bytes int) {
	if change := max(c.bytes+bytes, allowance) - max(c.bytes, allowance); change != 0 && c.memory != nil {
		c.memory.Hold(change)
	}
	c.bytes += bytes
}
