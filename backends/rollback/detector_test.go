package rollback

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/idempotency"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

const ttl = time.Minute

// store has the records of two shards and checkpoints, in memory.
type store struct {
	coord.Idempotency // of which no more is used

	mu          sync.Mutex
	records     map[string]record // by key
	checkpoints map[string][]byte
	err         error
	lookups     int
}

type record struct {
	attempt coord.AttemptID
	ends    time.Time
}

func (s *store) locked(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
}

func (s *store) AssignVersion(
	_ context.Context, key coord.IdempotentRequest, _ coord.Fingerprint, attempt coord.AttemptID,
	_ coord.Head, _ []byte,
) (coord.IdempotencyRecord, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if attempt == (coord.AttemptID{}) {
		s.lookups++
	} else {
		s.records[key.Key] = record{attempt, time.Now().Add(ttl)}
	}
	if r := s.records[key.Key]; s.err == nil && time.Now().Before(r.ends) {
		return coord.IdempotencyRecord{State: coord.RecordAssigned, Attempt: r.attempt}, nil
	}
	return coord.IdempotencyRecord{}, s.err
}

func (*store) Complete(context.Context, coord.IdempotentRequest, coord.Head, coord.Level) error {
	return nil
}

func (*store) Shard(key coord.IdempotentRequest) int { return int(key.Key[0]) % 2 }
func (*store) Close() error                          { return nil }

func (s *store) Checkpoint(_ context.Context, name string) (data []byte, _ error) {
	s.locked(func() { data = s.checkpoints[name] })
	return data, nil
}

func (s *store) SaveCheckpoint(_ context.Context, name string, data []byte) error {
	s.locked(func() { s.checkpoints[name] = data })
	return nil
}

// fixture is a Detector with its store.
type fixture struct {
	*Detector
	t        *testing.T
	store    *store
	attempts int
}

func (f *fixture) start() {
	f.Detector = Watch(Options{
		Store: f.store, TTL: ttl, Checkpoints: f.store, NodeID: "c1", Warn: func(message string) {
			if !strings.Contains(message, "lost idempotency records") {
				f.t.Errorf("warned: %s", message)
			}
		},
	})
}

func (f *fixture) assign(key string) (complete func()) {
	f.attempts++
	request := coord.IdempotentRequest{Key: key, IdempotencyKey: "\xff"}
	version := coord.Head{Timestamp: int64(f.attempts)}
	_, err := f.AssignVersion(f.t.Context(), request, coord.Fingerprint{},
		coord.AttemptID{1, byte(f.attempts), byte(f.attempts >> 8)}, version, nil)
	if err != nil {
		f.t.Fatal(err)
	}
	return func() { f.Complete(f.t.Context(), request, version, coord.Quorum) }
}

// write completes a record every 10 ms.
func (f *fixture) write(prefix string, count int) {
	for i := range count {
		f.assign(fmt.Sprint(prefix, i))()
		time.Sleep(10 * time.Millisecond)
	}
}

func (f *fixture) forget(prefix string) {
	f.store.locked(func() {
		maps.DeleteFunc(f.store.records, func(key string, _ record) bool { return strings.HasPrefix(key, prefix) })
	})
}

func (f *fixture) fail(err error) { f.store.locked(func() { f.store.err = err }) }

func (f *fixture) restart(meanwhile func()) {
	f.Close()
	meanwhile()
	f.start()
}

func TestLosses(t *testing.T) {
	for _, tc := range []struct {
		name   string
		losses uint64
		script func(*fixture)
	}{
		{"records expire", 0, func(f *fixture) {
			f.write("a", 200)
			time.Sleep(2 * ttl)
		}},
		{"a record is retracted", 0, func(f *fixture) {
			f.assign("a")
			f.forget("a")
		}},
		{"the store is unavailable", 0, func(f *fixture) {
			f.write("a", 20)
			f.fail(coord.ErrIdempotencyUnavailable)
		}},
		{"records expire during a restart", 0, func(f *fixture) {
			f.write("a", 20)
			f.restart(func() { time.Sleep(ttl) })
		}},
		{"the store returns empty", 1, func(f *fixture) {
			f.write("a", 1)
			time.Sleep(5 * time.Second)
			f.fail(coord.ErrIdempotencyUnavailable)
			f.forget("a")
			time.Sleep(5 * time.Second)
			f.fail(nil)
		}},
		{"a retry creates the lost record again", 1, func(f *fixture) {
			f.write("a", 1)
			f.forget("a")
			time.Sleep(slotLength)
			f.write("a", 1)
		}},
		{"a failover between two checks, without a pause", 1, func(f *fixture) {
			f.write("a", 125)
			f.write("a-lost", 10)
			f.forget("a-lost")
			f.write("a-later", 200)
		}},
		{"the last record is completed first", 1, func(f *fixture) {
			complete := f.assign("a")
			time.Sleep(time.Millisecond)
			f.write("a-lost", 1)
			complete()
			f.forget("a-lost")
		}},
		{"one shard returns empty", 1, func(f *fixture) {
			f.write("a", 1)
			f.write("b", 300)
			f.forget("a")
		}},
		{"the store returns empty during a restart", 1, func(f *fixture) {
			f.write("a", 1)
			f.restart(func() { f.forget("a") })
		}},
		{"a loss is not reported again after a restart", 0, func(f *fixture) {
			f.write("a", 200)
			f.forget("a")
			time.Sleep(2 * checkInterval)
			f.restart(func() {})
		}},
		{"the store knows that it is an older copy", 1, func(f *fixture) {
			f.write("a", 1)
			f.restart(func() { f.fail(idempotency.ErrOlderCopy) })
		}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			withDetector(t, func(f *fixture) {
				tc.script(f)
				time.Sleep(10 * checkInterval)
				if got := f.Losses(); got != tc.losses {
					f.t.Errorf("%d losses, want %d", got, tc.losses)
				}
			})
		})
	}
}

func TestLookupsDoNotGrowWithTheLoad(t *testing.T) {
	withDetector(t, func(f *fixture) {
		f.write("a", 1000)
		f.store.locked(func() {
			if f.store.lookups > 120 {
				f.t.Errorf("%d lookups in 10 s, want about 11 per second", f.store.lookups)
			}
		})
	})
}

func withDetector(t *testing.T, test func(*fixture)) {
	virtualtime.Test(t, func(t *testing.T) {
		f := &fixture{t: t, store: &store{records: map[string]record{}, checkpoints: map[string][]byte{}}}
		f.start()
		defer func() { f.Close() }()
		test(f)
	})
}
