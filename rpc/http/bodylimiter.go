package http

import (
	"net/http"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/limit"
)

// memory limits the bytes that all clients together may occupy.
type memory interface {
	HasRoom(bytes int) bool
	Hold(bytes int)
}

// bodyLimiter rejects large bodies while too many others are in memory. Requests that are being
// received and responses that are being sent count.
type bodyLimiter struct {
	memory   memory
	next     http.Handler
	rejected atomic.Uint64
}

func (l *bodyLimiter) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	size := int(min(r.ContentLength, maxBody))
	switch {
	case r.Method == http.MethodGet || r.Method == http.MethodHead:
		size = 0 // their bodies are not read
	case size < 0: // the client does not say it
		size = coord.MaxValueBytes
	}
	if size > limit.Large {
		if !l.memory.HasRoom(size) {
			l.rejected.Add(1)
			reject(w, r)
			return
		}
		l.memory.Hold(size)
		defer l.memory.Hold(-size)
	}
	l.next.ServeHTTP(&sender{w, l.memory}, r)
}

func reject(w http.ResponseWriter, r *http.Request) {
	const wait = time.Second
	rejection(&entry.Failure{
		Code: entry.Unavailable, Message: coord.ErrOverloaded.Error() + ": too many bytes of requests and responses are in memory",
		Outcome: "not_applied", RetryAfter: wait,
	}, entry.RequestID(r.Header.Get("X-Request-ID"))).write(w)
}

// sender counts a response until the client has received it.
type sender struct {
	http.ResponseWriter
	memory memory
}

func (s *sender) Write(b []byte) (int, error) {
	if len(b) > limit.Large {
		s.memory.Hold(len(b))
		defer s.memory.Hold(-len(b))
	}
	return s.ResponseWriter.Write(b)
}

// Unwrap lets the library set deadlines.
func (s *sender) Unwrap() http.ResponseWriter { return s.ResponseWriter }
