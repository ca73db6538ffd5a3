package health

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

func get(t *testing.T, handler http.HandlerFunc) (int, readiness) {
	t.Helper()
	rec := httptest.NewRecorder()
	handler(rec, httptest.NewRequest("GET", "/", nil))
	var body readiness
	if err := json.Unmarshal(rec.Body.Bytes(), &body); err != nil {
		t.Fatalf("%v in %s", err, rec.Body)
	}
	if got := rec.Header().Get("Content-Type"); got != "application/json" {
		t.Errorf("content type %q", got)
	}
	return rec.Code, body
}

func TestReadyFromOpenedAndLoadedUntilDraining(t *testing.T) {
	h := New(nil)
	expect := func(status int, state, reason string) {
		t.Helper()
		code, body := get(t, h.ServeReady)
		if code != status || body.Status != state || body.Reason != reason || body.Checks == nil {
			t.Errorf("got %d %+v, want %d %s %q", code, body, status, state, reason)
		}
		if code, body := get(t, h.ServeLive); code != 200 || body.Status != "alive" {
			t.Errorf("live: %d %+v", code, body)
		}
	}
	expect(503, "not_ready", "starting: the stores are not open yet")
	h.Waiting("open the metadata store")
	expect(503, "not_ready", "starting: cannot open the metadata store yet")
	h.Opened()
	expect(503, "not_ready", "starting: the ring is not loaded yet")
	h.RingLoaded()
	h.Isolated(true)
	expect(503, "not_ready",
		"isolated: no majority of the storage nodes responds to this coordinator, but does to another one")
	h.Isolated(false)
	expect(200, "ready", "")
	h.Draining()
	expect(503, "not_ready", "draining: the process is shutting down")
}

func TestFailedDependencyShowsAndStaysReady(t *testing.T) {
	h := New(nil)
	h.Opened()
	h.RingLoaded()
	h.Check("metadata", func(context.Context) error { return nil })
	h.Check("idempotency", func(context.Context) error { return errors.New("connection refused") })
	code, body := get(t, h.ServeReady)
	if code != 200 || len(body.Checks) != 2 {
		t.Fatalf("got %d %+v", code, body)
	}
	if c := body.Checks[0]; c.Name != "metadata" || c.State != "up" || c.Error != "" {
		t.Errorf("metadata: %+v", c)
	}
	if c := body.Checks[1]; c.Name != "idempotency" || c.State != "down" || c.Error != "connection refused" {
		t.Errorf("idempotency: %+v", c)
	}
}

// Only changes are reported, and nothing at the start if all is well.
func TestChangesOfDependenciesAreReported(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var reported []error
		h := New(func(_ string, err error) { reported = append(reported, err) })
		down := errors.New("refused")
		results := []error{errors.New("not open yet"), nil, down, down, nil, nil, down}
		next := 0
		h.Check("store", func(context.Context) error { next++; return results[next-1] })
		h.Dependencies()
		h.Opened()
		for _, want := range results[1:] {
			if got := h.Dependencies()[0]; (got.State == "up") != (want == nil) {
				t.Errorf("probe %d: %+v", next, got)
			}
			<-time.After(keep)
		}
		if !slices.Equal(reported, []error{down, nil, down}) {
			t.Errorf("reported %v", reported)
		}
	})
}

func TestStoreThatClosesDuringAProbeIsNotReported(t *testing.T) {
	h := New(func(name string, err error) { t.Errorf("reported %s: %v", name, err) })
	h.Check("store", func(context.Context) error {
		h.Draining()
		return errors.New("the store is closed")
	})
	h.Opened()
	if state := h.Dependencies()[0].State; state != "down" {
		t.Errorf("the store is %s, want down", state)
	}
}

func TestProbesRunAtOnceAndAreKept(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		h := New(nil)
		h.Opened()
		var probes atomic.Int32
		for _, name := range []string{"a", "b", "c"} {
			h.Check(name, func(context.Context) error {
				probes.Add(1)
				<-time.After(300 * time.Millisecond)
				return nil
			})
		}
		start := time.Now()
		_, body := get(t, h.ServeReady)
		if took := time.Since(start); took != 300*time.Millisecond {
			t.Errorf("took %v", took)
		}
		if c := body.Checks[2]; c.State != "up" || c.LatencyMillis != 300 {
			t.Errorf("check: %+v", c)
		}
		get(t, h.ServeReady)
		if n := probes.Load(); n != 3 {
			t.Errorf("%d probes, want 3: the results are fresh", n)
		}
		<-time.After(keep)
		get(t, h.ServeReady)
		if n := probes.Load(); n != 6 {
			t.Errorf("%d probes, want 6", n)
		}
	})
}

func TestHangingProbeIsBoundedAndNotRepeated(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		h := New(nil)
		release := make(chan struct{})
		var probes atomic.Int32
		h.Check("stuck", func(context.Context) error { probes.Add(1); <-release; return nil })
		for range 3 {
			start := time.Now()
			_, body := get(t, h.ServeReady)
			if c := body.Checks[0]; c.State != "down" || c.Error != "no response within 1s" {
				t.Errorf("check: %+v", c)
			}
			if took := time.Since(start); took > probeTimeout {
				t.Errorf("took %v", took)
			}
		}
		if n := probes.Load(); n != 1 {
			t.Errorf("%d probes in flight, want 1", n)
		}
		close(release)
		synctest.Wait()
		if _, body := get(t, h.ServeReady); body.Checks[0].State != "up" {
			t.Errorf("check: %+v", body.Checks[0])
		}
	})
}

func TestProbesAreCancelled(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		h := New(nil)
		h.Check("slow", func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() })
		if _, body := get(t, h.ServeReady); body.Checks[0].State != "down" {
			t.Errorf("check: %+v", body.Checks[0])
		}
	})
}
