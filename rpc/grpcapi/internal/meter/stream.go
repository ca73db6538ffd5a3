package meter

// Stream counts the memory of one RPC, and is safe for concurrent use.
type Stream struct {
	conn *Conn
	id   uint32

	// conn.mu guards the following fields.
	received int  // received counts the bytes that have arrived and are not decoded yet.
	unsent   int  // unsent counts bytes encoded but not yet written, and may briefly be negative.
	complete bool // complete is set once the client has sent everything.
	notify   func()
	ended    chan struct{} // ended is nil until the stream is rejected, and is closed when the stream ends.
}

// Decoded stops counting the memory of a received message. The argument is the message's size on the wire.
func (s *Stream) Decoded(bytes int) {
	s.conn.mu.Lock()
	defer s.conn.mu.Unlock()
	s.count(-bytes, 0)
}

// Encoded counts the memory of an outgoing message until the message is written. The argument is the size on the wire.
func (s *Stream) Encoded(bytes int) {
	s.conn.mu.Lock()
	defer s.conn.mu.Unlock()
	s.count(0, bytes)
}

// HasRoom reports whether the memory limit lets the stream buffer an outgoing message of the given size.
func (s *Stream) HasRoom(bytes int) bool {
	s.conn.mu.Lock()
	defer s.conn.mu.Unlock()
	return s.conn.mayGrow(0, bytes)
}

// Complete reports whether all requests of the stream have arrived.
func (s *Stream) Complete() bool {
	s.conn.mu.Lock()
	defer s.conn.mu.Unlock()
	return s.complete
}

// OnRejection calls notify at most once, as soon as the client's data exceeds the memory limit.
// The handler must then end the stream. The function notify must not block or use the Stream.
func (s *Stream) OnRejection(notify func()) {
	s.conn.mu.Lock()
	defer s.conn.mu.Unlock()
	if s.ended != nil {
		notify()
	} else {
		s.notify = notify
	}
}

func (s *Stream) reject() <-chan struct{} {
	if s.ended == nil {
		s.ended = make(chan struct{})
		if s.notify != nil {
			s.notify()
		}
	}
	return s.ended
}

func (s *Stream) bytes() int { return streamBytes + max(s.received, 0) + max(s.unsent, 0) }

func (s *Stream) count(received, unsent int) {
	if s.conn.streams[s.id] != s {
		return // An ended stream's memory is no longer counted.
	}
	before := s.bytes()
	s.received += received
	s.unsent += unsent
	s.conn.add(s.bytes() - before)
}

func (s *Stream) end() {
	delete(s.conn.streams, s.id)
	s.conn.add(-s.bytes())
	if s.ended != nil {
		close(s.ended)
	}
}
