package badger

import (
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/conformance"
	"github.com/pairdb/coordinator/coord/idempotency"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

func newResponses(t *testing.T, opts IdempotencyOptions) *Responses {
	store, err := NewResponses(opts)
	must.Succeed(t, err)
	t.Cleanup(func() { must.Succeed(t, store.Close()) })
	return store
}

func TestResponsesConform(t *testing.T) {
	for name, inMemory := range map[string]bool{"on disk": false, "in memory": true} {
		t.Run(name, func(t *testing.T) {
			open := func(t *testing.T, ttl time.Duration) (coord.Responses, func()) {
				now := time.Now()
				store := newResponses(t, IdempotencyOptions{
					Dir: t.TempDir(), InMemory: inMemory, TTL: ttl, Wall: func() time.Time { return now },
				})
				return store, func() { now = now.Add(ttl) }
			}
			conformance.Responses(t, conformance.ResponsesSuite{Open: open})
		})
	}
}

func TestResponsesReadTheRecordsOfTheirDirectory(t *testing.T) {
	opts := IdempotencyOptions{Dir: t.TempDir()}
	store := newResponses(t, opts)
	records, err := OpenIdempotency(opts)
	must.Succeed(t, err)
	request := coord.IdempotentRequest{Tenant: "t", Key: "k", IdempotencyKey: "i"}
	version := coord.Head{Timestamp: 7, Writer: coord.Writer{ID: "c1"}}
	_, err = records.Reserve(t.Context(), request, coord.Fingerprint{1}, coord.AttemptID{2}, time.Minute)
	must.Succeed(t, err)
	_, err = records.AssignVersion(t.Context(), request, coord.Fingerprint{1}, coord.AttemptID{2}, version, nil)
	must.Succeed(t, errors.Join(err, records.Close()))

	name := idempotency.Hash(&request)
	values, err := store.Get(t.Context(), []string{string(name[:])})
	must.Succeed(t, err)
	if record, err := idempotency.Decode(values[0]); err != nil || record.Version.Compare(&version) != 0 {
		t.Errorf("got %+v, %v", record, err)
	}
}

func TestResponsesFailAtADamagedTableUntilItsDirectoryIsDeleted(t *testing.T) {
	entries := []coord.ResponseEntry{{Name: "a", Value: []byte("value")}}
	for _, size := range []int64{0, 10, 100} {
		now := time.Now()
		opts := IdempotencyOptions{Dir: t.TempDir(), Wall: func() time.Time { return now }}
		first := newResponses(t, opts)
		must.Succeed(t, errors.Join(first.Put(t.Context(), entries), first.Close()))
		tables := must.Value(filepath.Glob(filepath.Join(opts.Dir, "*.sst")))(t)
		must.Succeed(t, os.Truncate(tables[0], size))

		store := newResponses(t, opts)
		if err := store.Ping(t.Context()); !errors.Is(err, coord.ErrIdempotencyUnavailable) {
			t.Errorf("a ping with a table of %d bytes: %v", size, err)
		}
		must.Succeed(t, os.RemoveAll(opts.Dir))
		now = now.Add(time.Second)
		must.Succeed(t, store.Put(t.Context(), entries))
	}
}

func TestResponsesOpenOnceTheDiskHasRoom(t *testing.T) {
	var free atomic.Uint64
	store := newResponses(t, IdempotencyOptions{
		Dir: t.TempDir(), Space: func(string) (uint64, error) { return free.Load(), nil },
	})
	entries := []coord.ResponseEntry{{Name: "a", Value: []byte("value")}}
	if err := store.Put(t.Context(), entries); !errors.Is(err, coord.ErrIdempotencyUnavailable) {
		t.Fatalf("a put on a full disk: %v", err)
	}
	free.Store(1 << 30)
	must.Succeed(t, store.Put(t.Context(), entries))
}
