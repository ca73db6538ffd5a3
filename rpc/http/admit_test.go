package http

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/support/fakeengine"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
)

// limited is a server with few connections.
type limited struct {
	t       *testing.T
	gate    *entry.Gate
	address string
}

func serveLimited(t *testing.T, connections int) *limited {
	gate, err := entry.New(entry.Options{Engine: fakeengine.Parts(new(keeping)), MaxHeldBytes: 4 << 20})
	if err != nil {
		t.Fatal(err)
	}
	healthy := func(http.ResponseWriter, *http.Request) {}
	server, err := New(Options{Gate: gate, MaxConnections: connections, Live: healthy, Ready: healthy})
	if err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go server.Serve(l)
	t.Cleanup(func() { server.http.Close() })
	return &limited{t, gate, l.Addr().String()}
}

const putKey = "PUT /v1/tenants/shop/keys/k"

// send sends a request on a new connection, with a part of its body. The returned function
// reads the response.
func (s *limited) send(request string, announced, sent int) (response func() (status int, body string)) {
	conn, err := net.Dial("tcp", s.address)
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(time.Minute))
	_, err = fmt.Fprintf(conn, "%s HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s",
		request, announced, make([]byte, sent))
	if err != nil {
		s.t.Fatal(err)
	}
	return func() (int, string) {
		r, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			s.t.Fatal(err)
		}
		body, _ := io.ReadAll(r.Body)
		return r.StatusCode, string(body)
	}
}

func (s *limited) wantRejected(response func() (int, string), reason rejections.Reason) {
	s.t.Helper()
	status, body := response()
	if status != http.StatusServiceUnavailable || !strings.Contains(body, `"error_code":"SERVICE_UNAVAILABLE"`) ||
		!strings.Contains(body, `"outcome":"not_applied"`) {
		s.t.Errorf("got %d %s, want 503 and not_applied", status, body)
	}
	if n := s.gate.Rejections().Of(rejections.HTTP, reason); n != 1 {
		s.t.Errorf("%d rejections for %s, want 1", n, reason)
	}
}

func TestConnectionLimitRejectsVisibly(t *testing.T) {
	s := serveLimited(t, 1)
	if status, body := s.send(putKey, 1, 1)(); status != http.StatusNoContent {
		t.Fatal(status, body)
	}
	s.wantRejected(s.send(putKey, 1, 1), rejections.ConnectionLimit)
	if status, body := s.send("GET /health", 0, 0)(); status != http.StatusOK {
		t.Errorf("a health check at the limit: %d %s", status, body)
	}
}

func TestBodiesCountWhenTheyArrive(t *testing.T) {
	s := serveLimited(t, 10)
	const arrived = 900 << 10 // of the 1 MiB that one tenant may hold
	s.send(putKey, 10<<20, 0)
	s.send(putKey, 10<<20, arrived)
	for end := time.Now().Add(time.Minute); s.gate.Limiter().Bytes() != arrived; time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("%d bytes are held, want %d", s.gate.Limiter().Bytes(), arrived)
		}
	}
	s.wantRejected(s.send(putKey, 1<<20, 1<<20), rejections.Overloaded)
	if held := s.gate.Limiter().Bytes(); held != arrived {
		t.Errorf("%d bytes are held after a rejection, want %d", held, arrived)
	}
	if status, body := s.send(putKey, 1, 1)(); status != http.StatusNoContent {
		t.Errorf("a small request: %d %s", status, body)
	}
}

func TestInvalidRequestsAreCountedOnce(t *testing.T) {
	s := serveLimited(t, 10)
	requests := []string{"GET /nowhere", putKey + "?unknown=1", putKey + "?consistency=most"}
	for _, request := range requests {
		s.send(request, 0, 0)()
	}
	got := s.gate.Rejections().Counts()
	if len(got) != 1 || got[0].Reason != rejections.InvalidRequest || got[0].N != uint64(len(requests)) {
		t.Errorf("got %v, want %d invalid requests", got, len(requests))
	}
}
