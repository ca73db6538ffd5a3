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

// frugal refuses large bodies while too many others are in memory. Requests that are being
// received and answers that are being sent count.
type frugal struct {
	memory  memory
	next    http.Handler
	refused atomic.Uint64
}

func (f *frugal) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	size := int(min(r.ContentLength, maxBody))
	switch {
	case r.Method == http.MethodGet || r.Method == http.MethodHead:
		size = 0 // nobody reads their bodies
	case size < 0: // the client does not say it
		size = coord.MaxValueBytes
	}
	if size > limit.Large {
		if !f.memory.HasRoom(size) {
			f.refused.Add(1)
			refuse(w, r)
			return
		}
		f.memory.Hold(size)
		defer f.memory.Hold(-size)
	}
	f.next.ServeHTTP(&sender{w, f.memory}, r)
}

func refuse(w http.ResponseWriter, r *http.Request) {
	const wait = time.Second
	refusal(&entry.Failure{
		Code: entry.Unavailable, Message: coord.ErrOverloaded.Error() + ": too many bytes of requests and answers are in memory",
		Outcome: "not_applied", RetryAfter: wait,
	}, entry.RequestID(r.Header.Get("X-Request-ID"))).write(w)
}

// sender counts an answer until the client has received it.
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
