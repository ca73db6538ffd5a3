package badger

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/conformance"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

func openTestIdempotency(t testing.TB, opts IdempotencyOptions) *Idempotency {
	t.Helper()
	if opts.Dir == "" {
		opts.Dir = t.TempDir()
	}
	if opts.MinFreeBytes == 0 {
		opts.MinFreeBytes = 1
	}
	c, err := OpenIdempotency(opts)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	return c
}

// wall is a clock that a test moves.
type wall struct{ nanos atomic.Int64 }

func newWall() *wall {
	w := new(wall)
	w.nanos.Store(time.Now().UnixNano())
	return w
}

func (w *wall) now() time.Time          { return time.Unix(0, w.nanos.Load()) }
func (w *wall) advance(d time.Duration) { w.nanos.Add(int64(d)) }

func TestConformanceInMemory(t *testing.T) {
	conformance.Idempotency(t, conformance.IdempotencySuite{
		Open: func(t *testing.T, ttl time.Duration) (coord.Idempotency, func(time.Duration)) {
			clock := newWall()
			return openTestIdempotency(t, IdempotencyOptions{InMemory: true, TTL: ttl, Wall: clock.now}), clock.advance
		},
	})
}

func TestIdempotencyConformance(t *testing.T) {
	for name, sync := range map[string]bool{"without sync": false, "with sync": true} {
		t.Run(name, func(t *testing.T) {
			conformance.Idempotency(t, conformance.IdempotencySuite{
				Open: func(t *testing.T, ttl time.Duration) (coord.Idempotency, func(time.Duration)) {
					clock := newWall()
					return openTestIdempotency(t,
						IdempotencyOptions{TTL: ttl, Wall: clock.now, Sync: sync}), clock.advance
				},
				Reopen: func(t *testing.T, store coord.Idempotency) coord.Idempotency {
					c := store.(*Idempotency)
					if err := c.Close(); err != nil {
						t.Fatal(err)
					}
					return openTestIdempotency(t, c.opts)
				},
			})
		})
	}
}

func TestIdempotencyInUse(t *testing.T) {
	dir := t.TempDir()
	openTestIdempotency(t, IdempotencyOptions{Dir: dir})
	if c, err := OpenIdempotency(IdempotencyOptions{Dir: dir}); err == nil {
		_ = c.Close()
		t.Error("a directory was opened twice")
	}
}

var testKey = coord.IdempotentRequest{Tenant: "t", Key: "k", IdempotencyKey: "i"}

func reserve(t *testing.T, c *Idempotency, attempt coord.AttemptID) (coord.IdempotencyRecord, error) {
	return c.Reserve(t.Context(), testKey, coord.Fingerprint{}, attempt, time.Minute)
}

// With a full disk, changes fail and reads work.
func TestIdempotencyDiskFull(t *testing.T) {
	var free atomic.Uint64
	free.Store(900 << 20)
	c := openTestIdempotency(t, IdempotencyOptions{MinFreeBytes: 100 << 20, Space: func(string) (uint64, error) {
		return free.Load(), nil
	}})
	if _, err := reserve(t, c, coord.AttemptID{1}); err != nil {
		t.Fatal(err)
	}
	free.Store(0)
	awaitPing(t, c, false)
	version := coord.Head{Timestamp: 1, Writer: coord.Writer{ID: "c1", Incarnation: 1}}
	_, err := c.AssignVersion(t.Context(), testKey, coord.Fingerprint{}, coord.AttemptID{1}, version, nil)
	if !errors.Is(err, coord.ErrIdempotencyUnavailable) {
		t.Errorf("assignment on a full disk: got error %v", err)
	}
	if record, err := reserve(t, c, coord.AttemptID{2}); err != nil || record.Attempt != (coord.AttemptID{1}) {
		t.Errorf("reserve of an existing record on a full disk: got %+v, error %v", record, err)
	}
	free.Store(900 << 20)
	awaitPing(t, c, true)
}

// awaitPing waits until the store reports that it works, or that it does not.
func awaitPing(t *testing.T, c *Idempotency, works bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(time.Millisecond) {
		err := c.Ping(t.Context())
		if (err == nil) == works {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("after a minute, Ping returns %v; want it to work: %t", err, works)
		}
	}
}

// Without space, Badger would end the process with a signal when it is opened or closed.
func TestIdempotencyDiskFullAtStartAndEnd(t *testing.T) {
	var free atomic.Uint64
	free.Store(20 << 20)
	dir := t.TempDir()
	warnings := make(chan string, 100)
	o := IdempotencyOptions{Dir: dir, Warn: func(m string) { warnings <- m }, Space: func(string) (uint64, error) {
		return free.Load(), nil
	}}
	_, err := OpenIdempotency(o)
	if err == nil || !strings.Contains(err.Error(), dir+": disk full: 20 MiB are free, and 128 MiB are needed") ||
		strings.Contains(err.Error(), "\n") {
		t.Errorf("opened on a full disk: %v", err)
	}
	if written, err := os.ReadDir(dir); err != nil || len(written) > 0 {
		t.Errorf("it wrote %v, %v", written, err)
	}

	free.Store(900 << 20)
	c, err := OpenIdempotency(o)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := reserve(t, c, coord.AttemptID{1}); err != nil {
		t.Fatal(err)
	}
	free.Store(0)
	if err := c.Close(); err != nil {
		t.Errorf("close on a full disk: %v", err)
	}
	if tables, err := filepath.Glob(filepath.Join(dir, "*.sst")); err != nil || len(tables) > 0 {
		t.Errorf("it wrote %v, %v", tables, err)
	}
	if w := <-warnings; !strings.Contains(w, "0 MiB are free") {
		t.Errorf("it warned: %s", w)
	}
	if err := c.closeDB(); err != nil { // what the end of the process does
		t.Error(err)
	}
}

func TestIdempotencyRecoversFromFailedCommit(t *testing.T) {
	c := openTestIdempotency(t, IdempotencyOptions{})
	fail := true
	c.failed = func() error {
		if fail {
			fail = false
			return errors.New("input/output error")
		}
		return nil
	}
	if err := runRequest(t, c, 1); !errors.Is(err, coord.ErrIdempotencyUnavailable) {
		t.Fatalf("got error %v, want ErrIdempotencyUnavailable", err)
	}
	record, err := c.Reserve(t.Context(), numberedKey(1), coord.Fingerprint{}, coord.AttemptID{2}, time.Minute)
	if err != nil || record.Attempt != (coord.AttemptID{2}) {
		t.Errorf("after a failed commit: got %+v, error %v", record, err)
	}
}

// runRequest takes a record through all its states.
func runRequest(t *testing.T, c *Idempotency, i int) error {
	version := coord.Head{Timestamp: 1, Writer: coord.Writer{ID: "c1", Incarnation: 1}}
	_, reserved := c.Reserve(t.Context(), numberedKey(i), coord.Fingerprint{}, coord.AttemptID{1}, time.Minute)
	_, assigned := c.AssignVersion(t.Context(), numberedKey(i), coord.Fingerprint{}, coord.AttemptID{1}, version, nil)
	return errors.Join(reserved, assigned, c.Complete(t.Context(), numberedKey(i), version, coord.Quorum))
}

func TestRequestNeedsOneCommit(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) { // so that no timer flushes in between
		c := openTestIdempotency(t, IdempotencyOptions{})
		var commits atomic.Int64
		c.failed = func() error { commits.Add(1); return nil }
		const requests = 100
		for i := range requests {
			if err := runRequest(t, c, i); err != nil {
				t.Fatal(err)
			}
		}
		if got := commits.Load(); got != requests {
			t.Errorf("%d commits for %d requests", got, requests)
		}
	})
}

func TestIdempotencyAfterClose(t *testing.T) {
	c := openTestIdempotency(t, IdempotencyOptions{})
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := reserve(t, c, coord.AttemptID{1}); !errors.Is(err, coord.ErrIdempotencyUnavailable) {
		t.Errorf("reserve after close: got error %v", err)
	}
	if err := c.Ping(t.Context()); !errors.Is(err, coord.ErrIdempotencyUnavailable) {
		t.Errorf("ping after close: got error %v", err)
	}
}

func TestInvalidOptions(t *testing.T) {
	if _, err := OpenIdempotency(IdempotencyOptions{}); err == nil {
		t.Error("a store without a directory has opened")
	}
}
