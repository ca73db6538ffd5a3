package http

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/rpc/limit"
)

// TestMemoryIsBounded checks that large requests and answers are counted as long as they are
// in memory, and that others are rejected meanwhile.
func TestMemoryIsBounded(t *testing.T) {
	limiter := limit.New(limit.Options{MaxBytes: 4 << 20}) // a quarter of it is for large values
	received, leave := make(chan struct{}), make(chan struct{})
	large := make([]byte, 1<<20)
	bodyLimiter := &bodyLimiter{memory: limiter, next: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if body, err := io.ReadAll(r.Body); err != nil || len(body) <= limit.Large {
			return
		}
		received <- struct{}{}
		<-leave
		_, _ = w.Write(large)
	})}
	server := httptest.NewServer(bodyLimiter)
	defer server.Close()
	send := func(body io.Reader) (status int, text string) {
		respond, err := http.Post(server.URL, "application/octet-stream", body)
		if err != nil {
			t.Error(err)
			return 0, ""
		}
		defer respond.Body.Close()
		all, err := io.ReadAll(respond.Body)
		if err != nil {
			t.Error(err)
		}
		return respond.StatusCode, string(all)
	}

	first := make(chan int)
	go func() {
		status, text := send(bytes.NewReader(large))
		first <- status + len(text)
	}()
	<-received
	for name, body := range map[string]io.Reader{"a known length": bytes.NewReader(large), "an unknown length": io.MultiReader(strings.NewReader("a"))} {
		if status, text := send(body); status != http.StatusServiceUnavailable || !strings.Contains(text, `"outcome":"not_applied"`) {
			t.Errorf("another request of %s: %d %s; want 503, not_applied", name, status, text)
		}
	}
	if status, text := send(strings.NewReader("small")); status != http.StatusOK {
		t.Errorf("a small request: %d %s", status, text)
	}
	get, err := http.NewRequest(http.MethodGet, server.URL, io.MultiReader(strings.NewReader("a"))) // nobody reads it
	if err != nil {
		t.Fatal(err)
	}
	if respond, err := http.DefaultClient.Do(get); err != nil || respond.StatusCode != http.StatusOK {
		t.Errorf("a request that only reads: %v, %v", respond, err)
	} else {
		respond.Body.Close()
	}
	close(leave)
	if got := <-first; got != http.StatusOK+len(large) {
		t.Errorf("the first request was not answered: %d", got)
	}
	server.Close() // waits for the handlers
	if left := limiter.Bytes(); left != 0 {
		t.Errorf("%d bytes still count", left)
	}
	if n := bodyLimiter.rejected.Load(); n != 2 {
		t.Errorf("%d requests count as refused, want 2", n)
	}
}
