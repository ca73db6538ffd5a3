package console

import (
	"bufio"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/telemetry/metrics"
	"github.com/pairdb/coordinator/ops/internal/verdict"
)

func newWatcher(o Options, e *engine) *watcher {
	return &watcher{
		options: &o, engine: e.parts, points: newRecent[point](maxPoints), events: newRecent[event](maxEvents),
	}
}

// The charts have a past when a page is opened, and it is bounded.
func TestHistoryIsKept(t *testing.T) {
	o := options()
	e := threeNodes()
	e.status.Nodes[1].Unavailable = nil
	w := newWatcher(o, e)
	at := time.Unix(1_000_000, 0)
	for range 2 * int(time.Hour/interval) {
		o.Metrics.Request("WriteKeyValue", codes.OK, 3*time.Millisecond)
		w.look(at)
		at = at.Add(interval)
	}
	points, seen, _, _ := w.since(0, 0)
	if len(points) != maxPoints || seen < 2*maxPoints-1 {
		t.Fatalf("%d points, %d seen", len(points), seen)
	}
	last := points[len(points)-1]
	end := float64(at.Unix())
	if last[0] < end-step.Seconds()-1 || points[0][0] > end-time.Hour.Seconds()+2*step.Seconds() {
		t.Errorf("points from %v to %v, the time is %v", points[0][0], last[0], end)
	}
	if last[1] != 0 || last[2] != 1 || last[4] != 0 || last[6] < 0.0025 || last[6] > 0.005 {
		t.Errorf("the last point is %v", last)
	}
	if more, _, _, _ := w.since(seen, 0); more != nil {
		t.Errorf("sent again: %v", more)
	}
	if n := len(w.samples); n > int(window/interval)+2 {
		t.Errorf("%d samples are kept", n)
	}
}

func TestEvents(t *testing.T) {
	t.Parallel()
	e := threeNodes()
	e.status.Nodes[1].Unavailable = nil
	o := options()
	down := errors.New("no route to host")
	var store error
	o.Observer.Health.Check("idempotency", func(context.Context) error { return store })
	o.Observer.Products = map[string]string{"idempotency": "Redis"}
	w := newWatcher(o, e)
	at := time.Now()
	seen := 0
	expect := func(severity verdict.Severity, texts ...string) {
		t.Helper()
		at = at.Add(interval)
		// Health keeps the result of a probe for a while.
		for began := time.Now(); o.Observer.Health.Dependencies()[0].State == "up" != (store == nil); time.Sleep(
			10 * time.Millisecond) {
			if time.Since(began) > 10*time.Second {
				t.Fatal("the store is not probed")
			}
		}
		w.look(at)
		_, _, events, all := w.since(0, seen)
		seen = all
		if len(events) != len(texts) {
			t.Fatalf("got %+v, want %q", events, texts)
		}
		for i := range texts {
			if events[i].Text != texts[i] || events[i].Severity != severity {
				t.Errorf("got %+v, want %q", events[i], texts[i])
			}
		}
	}
	expect(verdict.OK, "this coordinator is ready")
	expect(verdict.OK)
	e.status.Nodes[1].Unavailable = down
	store = down
	expect(verdict.Failing, "Redis (idempotency store) does not respond: no route to host",
		"storage-2 is down: no route to host")
	expect(verdict.Failing)
	e.status.Nodes[1].Unavailable = nil
	store = nil
	expect(verdict.OK, "Redis (idempotency store) works again", "storage-2 is back")
	e.migration = coord.MigrationState{
		Migration: coord.Migration{
			ID: "m", Kind: coord.MigrationAdd, Node: "storage-4", Status: coord.MigrationInProgress,
		},
	}
	expect(verdict.Degraded, "topology change begun: storage-4 joins")
	e.migration.Status = coord.MigrationCompleted
	expect(verdict.OK, "topology change completed: storage-4 joins")
	e.status.ClockCorrection = time.Hour
	expect(verdict.Degraded, "the clock of this coordinator is wrong by 1h0m0s")
	for i := range maxEvents { // a node that comes and goes
		e.status.Nodes[0].Unavailable = nil
		if i%2 == 0 {
			e.status.Nodes[0].Unavailable = down
		}
		at = at.Add(interval)
		w.look(at)
	}
	if _, _, events, _ := w.since(0, 0); len(events) != maxEvents {
		t.Errorf("%d events are kept", len(events))
	}
}

func TestQuantiles(t *testing.T) {
	bounds := []float64{1, 2, 4}
	for _, c := range []struct {
		counts []uint64
		q      float64
		want   float64
	}{
		{[]uint64{0, 0, 0, 0}, 0.5, 0},
		{[]uint64{10, 0, 0, 0}, 0.5, 0.5},
		{[]uint64{0, 0, 10, 0}, 0.5, 3},
		{[]uint64{5, 0, 5, 0}, 0.75, 3},
		{[]uint64{0, 0, 0, 3}, 0.5, 4},
	} {
		if got := quantile(c.q, c.counts, bounds); got != c.want {
			t.Errorf("%v of %v: %v, want %v", c.q, c.counts, got, c.want)
		}
	}
}

// A count that starts again, like that of a tenant that lost its place, is no load.
func TestRates(t *testing.T) {
	at := time.Unix(0, 0)
	s := span{
		&sample{at: at, tenants: []metrics.TenantTotals{{ID: "a", Reads: 10, Writes: 50}}},
		&sample{at: at.Add(2 * time.Second), tenants: []metrics.TenantTotals{{ID: "a", Reads: 30, Writes: 5}}},
	}
	if got := s.tenantRates()["a"]; got != (tenantRate{Reads: 10}) {
		t.Errorf("got %+v", got)
	}
}

// The page opens quickly on a phone, also after an hour with failures.
func TestFirstViewIsSmall(t *testing.T) {
	o := options()
	base, c := serve(t, o, threeNodes())
	for i := range maxPoints {
		p := point{1.7e9 + float64(i)*5}
		for n := 1; n < len(p); n++ {
			p[n] = short(float64(i*n+1) / 7)
		}
		c.watcher.mu.Lock()
		c.watcher.points.add(p)
		c.watcher.events.add(event{1.7e12, verdict.Failing, "storage-2 is down: " + strings.Repeat("x", 60)})
		c.watcher.mu.Unlock()
		o.Requests.Add(Request{
			At: time.Now(), Tenant: fmt.Sprint("tenant-", i), Operation: "read", Code: "Unavailable", Key: "key",
			Err: errors.New(strings.Repeat("x", 150)),
		})
	}
	total := 0
	for path := range files {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet,
			base+strings.TrimSuffix(path, "{$}"), nil)
		if err != nil {
			t.Fatal(err)
		}
		request.Header.Set("Accept-Encoding", "gzip") // so the client does not unpack it
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		n, err := io.Copy(io.Discard, response.Body)
		response.Body.Close()
		if err != nil {
			t.Fatal(err)
		}
		total += int(n)
	}
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, base+"/console/events", nil)
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("Accept-Encoding", "gzip")
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	data := &counted{Reader: response.Body}
	unpacked, err := gzip.NewReader(data)
	if err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewReader(unpacked)
	for _, begin := range []string{"event: state\n", "data: {"} {
		if line, err := lines.ReadString('\n'); err != nil || !strings.HasPrefix(line, begin) {
			t.Fatalf("%.50q, %v, want %q", line, err, begin)
		}
	}
	total += data.n
	if total > 110_000 {
		t.Errorf("%d bytes, %d of them are data", total, data.n)
	}
	t.Logf("%d bytes, %d of them are data", total, data.n)
}

// counted counts the bytes that are read.
type counted struct {
	io.Reader
	n int
}

func (c *counted) Read(b []byte) (int, error) {
	n, err := c.Reader.Read(b)
	c.n += n
	return n, err
}
