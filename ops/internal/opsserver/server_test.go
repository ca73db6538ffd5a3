package opsserver

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/pairdb/coordinator/ops/internal/telemetry/health"
	"github.com/pairdb/coordinator/ops/internal/telemetry/metrics"
	"github.com/pairdb/coordinator/rpc/entry/admission"
)

// startOps runs a server until the test ends, and returns its base URL.
func startOps(t *testing.T, o Options) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	if o.Live == nil {
		h := health.New(nil)
		o.Live = h.ServeLive
		o.Ready = h.ServeReady
	}
	s := New(o)
	served := make(chan error, 1)
	go func() { served <- s.Serve(l) }()
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		if err := s.Shutdown(ctx); err != nil {
			t.Error(err)
		}
		if err := <-served; err != nil {
			t.Error(err)
		}
		http.DefaultClient.CloseIdleConnections()
		goleak.VerifyNone(t)
	})
	return "http://" + l.Addr().String()
}

func httpGet(t *testing.T, url string) (status int, body string) {
	t.Helper()
	resp, err := http.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(text)
}

func TestRoutes(t *testing.T) {
	base := startOps(t, Options{Title: "coordinator-1 <dev>", Metrics: &metrics.New("1", "c").Page, MetricsPath: "/m"})
	for _, test := range []struct {
		path   string
		status int
		holds  string
	}{
		{"/health/live", 200, `"alive"`},
		{"/health/ready", 503, `"not_ready"`},
		{"/m", 200, "coordinator_requests_total"},
		{"/", 200, `<h1>coordinator-1 &lt;dev&gt;</h1>`},
		{"/", 200, `<a href="/m">`},
		{"/metrics", 404, ""},
		{"/debug/pprof/", 404, ""},
		{"/health", 404, ""},
	} {
		status, body := httpGet(t, base+test.path)
		if status != test.status || !strings.Contains(body, test.holds) {
			t.Errorf("%s: %d %.200s, want %d with %s", test.path, status, body, test.status, test.holds)
		}
	}
	resp, err := http.Post(base+"/health/live", "text/plain", nil)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if resp.StatusCode != http.StatusMethodNotAllowed {
		t.Errorf("POST: %d", resp.StatusCode)
	}
}

func TestProfilesAndNoMetrics(t *testing.T) {
	base := startOps(t, Options{PProf: true, MetricsPath: "/metrics"})
	if status, body := httpGet(t, base+"/debug/pprof/"); status != 200 || !strings.Contains(body, "goroutine") {
		t.Errorf("pprof: %d %.200s", status, body)
	}
	if status, _ := httpGet(t, base+"/metrics"); status != 404 {
		t.Errorf("metrics: %d, want 404 where they are off", status)
	}
	if status, body := httpGet(t, base+"/"); status != 200 || strings.Contains(body, "/metrics") {
		t.Errorf("index: %d %s", status, body)
	}
}

func TestShutdownWaitsForRequestsAndThenCuts(t *testing.T) {
	entered := make(chan struct{})
	release := make(chan struct{})
	slow := func(w http.ResponseWriter, _ *http.Request) {
		entered <- struct{}{}
		<-release
		_, _ = io.WriteString(w, "done")
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := New(Options{Live: slow, Ready: slow})
	served := make(chan error, 1)
	go func() { served <- s.Serve(l) }()
	answers := make(chan error, 1)
	go func() {
		resp, err := http.Get("http://" + l.Addr().String() + "/health/live")
		if err == nil {
			_, err = io.ReadAll(resp.Body)
			resp.Body.Close()
		}
		answers <- err
	}()
	<-entered
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	if err := s.Shutdown(ctx); err == nil {
		t.Error("a request is in flight: the shutdown cannot have been clean")
	}
	if err := <-served; err != nil {
		t.Error(err)
	}
	close(release)
	if err := <-answers; err == nil {
		t.Error("the request was not cut off")
	}
	http.DefaultClient.CloseIdleConnections()
	goleak.VerifyNone(t)
}

// Idle connections do not keep a health probe out.
func TestConnectionsAreBounded(t *testing.T) {
	const limit = 4
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	entered := make(chan struct{})
	release := make(chan struct{})
	alive := func(http.ResponseWriter, *http.Request) {}
	slow := func(http.ResponseWriter, *http.Request) {
		close(entered)
		<-release
	}
	s := New(Options{Live: alive, Ready: slow, Connections: admission.New(admission.Options{Places: limit})})
	served := make(chan error, 1)
	go func() { served <- s.Serve(l) }()
	fresh := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	busy := make(chan error, 1)
	go func() {
		response, err := fresh.Get("http://" + l.Addr().String() + "/health/ready")
		if err == nil {
			response.Body.Close()
		}
		busy <- err
	}()
	<-entered
	var idle []net.Conn
	for range 5 * limit {
		conn, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		idle = append(idle, conn)
		response, err := fresh.Get("http://" + l.Addr().String() + "/health/live")
		if err != nil {
			t.Fatalf("with %d idle connections: %v", len(idle), err)
		}
		response.Body.Close()
	}
	if _, err := idle[0].Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Errorf("the connection that was idle for longest: %v, want it closed", err)
	}
	close(release)
	if err := <-busy; err != nil {
		t.Errorf("the connection with a request: %v", err)
	}
	for _, conn := range idle {
		conn.Close() // Shutdown waits for new connections
	}
	if err := s.Shutdown(t.Context()); err != nil {
		t.Error(err)
	}
	if err := <-served; err != nil {
		t.Error(err)
	}
}

// The console serves / and /console/. Its streams may be longer than the timeouts
// of other requests, but end with the server.
func TestConsoleIsServedAndItsStreamsEnd(t *testing.T) {
	closed := make(chan struct{})
	console := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, r.Method+" "+r.URL.Path+"\n")
		if r.URL.Path == "/console/events" {
			_ = http.NewResponseController(w).Flush()
			<-closed
		}
	})
	base := startOps(t, Options{Title: "unused", Console: console, OnShutdown: sync.OnceFunc(func() { close(closed) })})
	for path, want := range map[string]string{
		"/": "GET /\n", "/console/app.js": "GET /console/app.js\n", "/health/live": `"alive"`,
	} {
		if status, body := httpGet(t, base+path); status != 200 || !strings.Contains(body, want) {
			t.Errorf("%s: %d %q", path, status, body)
		}
	}
	if status, _ := httpGet(t, base+"/other"); status != http.StatusNotFound {
		t.Errorf("/other: %d", status)
	}
	// The stream stays open. The shutdown at the end of the test must end it gracefully.
	response, err := http.Get(base + "/console/events")
	if err != nil {
		t.Fatal(err)
	}
	if line, err := bufio.NewReader(response.Body).ReadString('\n'); err != nil || line != "GET /console/events\n" {
		t.Errorf("%q, %v", line, err)
	}
	go func() {
		_, _ = io.Copy(io.Discard, response.Body)
		response.Body.Close()
	}()
	_, body := httpGet(t, base+"/health/ready")
	if !strings.Contains(body, "not_ready") {
		t.Errorf("during an open stream: %s", body)
	}
}
