package redis

import (
	"bytes"
	"net"
	"sync"
	"time"

	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

const (
	// writeTimeout is how long a client may take to accept one write.
	writeTimeout = 30 * time.Second
	// readAheadAfter is how long a write of replies may block before a goroutine starts to buffer further commands.
	readAheadAfter = 10 * time.Millisecond
	readAheadChunk = 32 << 10
	chunkOverhead  = 64
)

// duplex is a connection that keeps receiving while a write blocks. Most clients send a whole
// pipeline before they read a reply, so both sides would wait once the socket buffers are full.
// Redis buffers the replies. A duplex buffers the commands instead, as far as memory has room.
// Buffered commands have had no effect if the connection breaks.
//
// Only one goroutine may call the methods.
type duplex struct {
	conn    net.Conn
	memory  resp.Memory
	trusted func() bool // trusted reports whether the client may have commands buffered while a write blocks.
	timer   *time.Timer // timer starts to buffer the client's commands (readAhead) when a write of replies blocks.

	mu       sync.Mutex
	arrived  sync.Cond
	chunks   [][]byte
	held     int   // held is the size of the buffered input in bytes.
	err      error // err is the error that ended reading from the client. Read returns err after the buffered input.
	writing  bool
	peeking  bool // peeking is set while staysSilent waits for input.
	fetching bool // fetching is set while a goroutine (readAhead) buffers the client's commands.
	closed   bool
}

func newDuplex(conn net.Conn, memory resp.Memory, trusted func() bool) *duplex {
	d := &duplex{conn: conn, memory: memory, trusted: trusted}
	d.arrived.L = &d.mu
	d.timer = time.AfterFunc(writeTimeout, d.readAhead)
	d.timer.Stop()
	return d
}

// Write fails if the client does not take b within writeTimeout.
func (d *duplex) Write(b []byte) (int, error) {
	if err := d.conn.SetWriteDeadline(time.Now().Add(writeTimeout)); err != nil {
		return 0, err
	}
	if d.trusted() {
		d.setWriting(true)
		defer d.setWriting(false)
	}
	return d.conn.Write(b)
}

func (d *duplex) setWriting(writing bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.writing = writing
	if writing {
		d.timer.Reset(readAheadAfter)
	} else {
		d.timer.Stop()
	}
}

// readAhead buffers the client's commands while a write of replies is blocked, or staysSilent waits.
// The last read may outlast either.
func (d *duplex) readAhead() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.fetching {
		return
	}
	d.fetching = true
	defer func() {
		d.fetching = false
		d.arrived.Signal()
	}()
	var buffer []byte
	for (d.writing || (d.peeking && len(d.chunks) == 0)) && d.err == nil {
		// Leave as much memory free for the replies as the buffered commands occupy.
		if !d.memory.HasRoom(d.held + readAheadChunk) {
			d.timer.Reset(10 * readAheadAfter)
			return
		}
		if buffer == nil {
			buffer = make([]byte, readAheadChunk)
		}
		d.mu.Unlock()
		n, err := d.conn.Read(buffer)
		d.mu.Lock()
		d.err = err
		if n > 0 && !d.closed {
			d.chunks = append(d.chunks, bytes.Clone(buffer[:n]))
			d.hold(n + chunkOverhead)
		}
	}
}

// staysSilent waits for at most the given time, and reports whether no input has arrived. Read returns any that has.
func (d *duplex) staysSilent(wait time.Duration) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.peeking = true
	go d.readAhead()
	late := false
	timer := time.AfterFunc(wait, func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		late = true
		d.arrived.Signal()
	})
	defer timer.Stop()

	for !late && len(d.chunks) == 0 && d.err == nil {
		d.arrived.Wait()
	}
	d.peeking = false
	// Without memory, nothing has been read, and input may be waiting.
	return len(d.chunks) == 0 && d.fetching
}

// Read returns the buffered input first, and then reads from the connection.
func (d *duplex) Read(b []byte) (int, error) {
	d.mu.Lock()
	for d.fetching && len(d.chunks) == 0 {
		d.arrived.Wait()
	}
	if len(d.chunks) == 0 && d.err == nil {
		d.mu.Unlock()
		return d.conn.Read(b)
	}
	defer d.mu.Unlock()
	if len(d.chunks) == 0 {
		return 0, d.err
	}
	n := copy(b, d.chunks[0])
	d.hold(-n)
	d.chunks[0] = d.chunks[0][n:]
	if len(d.chunks[0]) == 0 {
		d.chunks[0] = nil
		d.chunks = d.chunks[1:]
		d.hold(-chunkOverhead)
	}
	return n, nil
}

// release frees the buffered input, but does not close the connection.
func (d *duplex) release() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.hold(-d.held)
	d.chunks = nil
	d.closed = true
}

func (d *duplex) hold(bytes int) {
	d.held += bytes
	d.memory.Hold(bytes)
}
