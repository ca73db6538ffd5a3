package meter

// Stream is the memory of one RPC. It is safe for concurrent use.
type Stream struct {
	conn *Conn
	id   uint32

	// The connection's lock protects these.
	received int  // bytes that are not decoded yet
	unsent   int  // negative for a moment if bytes are written before Encoded is called
	complete bool // the client has sent everything
	notify   func()
	ended    chan struct{} // nil unless it was rejected
}

// Decoded counts out a message that was received, with its size on the wire.
func (s *Stream) Decoded(bytes int) {
	s.conn.mu.Lock()
	defer s.conn.mu.Unlock()
	s.count(-bytes, 0)
}

// Encoded counts a message until it is written, with its size on the wire.
func (s *Stream) Encoded(bytes int) {
	s.conn.mu.Lock()
	defer s.conn.mu.Unlock()
	s.count(0, bytes)
}

// HasRoom reports whether the stream may send a message of this size.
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

// OnRejection calls notify at most once, as soon as there is no room for what the client sends.
// The handler must then end the stream. Notify must not block or use the Stream.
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
		return // it has ended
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
