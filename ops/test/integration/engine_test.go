package integration

import (
	"context"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/api"
	"github.com/pairdb/coordinator/rpc/client"
	"github.com/pairdb/coordinator/rpc/entry"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// engine stores keys in memory. It handles idempotency keys like the real engine, and
// tests can make operations fail or wait.
type engine struct {
	entry.Engine // of which no more is used
	mu           sync.Mutex
	states       map[string]state
	records      map[string]bool
	counter      int64
	asked        []coord.WriteRequest
	edits        int // conditional operations
	changed      []string
	wake         chan struct{} // closed when a key changes

	// An error of before is the response to an operation without effect. An error
	// of after is the response to an operation that has taken effect.
	before func(delete, read bool, key string) error
	after  func(key string) error
	hold   chan struct{} // operations wait until it is closed
	waits  atomic.Int64  // operations that have come to wait
}

// state is a key or lease.
type state struct {
	coord.State
	since time.Time
}

func stored(value string) state {
	return state{coord.State{Exists: true, Value: []byte(value), Change: coord.ChangeID{Timestamp: 1 << 40}}, time.Now()}
}

func newEngine() *engine {
	return &engine{states: map[string]state{}, records: map[string]bool{}, wake: make(chan struct{})}
}

// store replaces a key. The caller holds mu.
func (e *engine) store(key string, u coord.Mutation) coord.ChangeID {
	e.counter++
	e.changed = append(e.changed, key)
	close(e.wake)
	e.wake = make(chan struct{})
	change := coord.ChangeID{Timestamp: e.counter}
	if u.Kind == coord.MutationDelete {
		delete(e.states, key)
	} else {
		e.states[key] = state{coord.State{Exists: true, Value: u.Value, Expires: u.Expires, Change: change}, time.Now()}
	}
	return change
}

// Watch sends the existing keys, and then what has changed after the token, a position in changed.
func (e *engine) Watch(ctx context.Context, r coord.WatchRequest, send func(coord.WatchUpdate) error) error {
	e.mu.Lock()
	at, existing := len(e.changed), slices.Sorted(maps.Keys(e.states))
	e.mu.Unlock()
	if r.Token != nil {
		at, _ = strconv.Atoi(string(r.Token))
	} else if !r.FromNow {
		if err := send(coord.WatchUpdate{Keys: e.versions(existing, r.Prefix), Resync: true}); err != nil {
			return err
		}
	}
	for {
		e.mu.Lock()
		news, wake := slices.Clone(e.changed[at:]), e.wake
		e.mu.Unlock()
		at += len(news)
		token := strconv.AppendInt(nil, int64(at), 10)
		if keys := e.versions(news, r.Prefix); len(keys) > 0 {
			if err := send(coord.WatchUpdate{Keys: keys, Token: token}); err != nil {
				return err
			}
		}
		if err := send(coord.WatchUpdate{Token: token}); err != nil { // nothing is missing
			return err
		}
		select {
		case <-wake:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// versions returns the newest version of each key with a prefix.
func (e *engine) versions(keys []string, prefix string) (all []coord.KeyVersion) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, key := range keys {
		if !strings.HasPrefix(key, prefix) {
			continue
		}
		found, ok := e.states[key]
		v := coord.Version{Value: found.Value}
		v.Timestamp, v.Tombstone, v.Expires = found.Change.Timestamp, !ok, found.Expires
		if !ok {
			v.Timestamp = e.counter
		}
		v.History = &coord.History{Updates: []coord.UpdateID{{Timestamp: v.Timestamp}}}
		all = append(all, coord.KeyVersion{Key: key, Version: v})
	}
	return all
}

// Update runs the function of a request while nobody else changes a key.
func (e *engine) Update(_ context.Context, r coord.UpdateRequest) (coord.UpdateResult, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.edits++
	if e.before != nil {
		if err := e.before(false, false, r.Key); err != nil {
			return coord.UpdateResult{}, err
		}
	}
	key := r.Key
	if r.Lease {
		key = "lease " + key
	}
	found := e.states[key]
	found.Age = time.Since(found.since)
	next, answer := r.Update(found.State, time.Now())
	result := coord.UpdateResult{Response: answer, Change: found.Change, Replicas: 2, Level: coord.Quorum}
	if next.Kind != coord.MutationNone {
		result.Change = e.store(key, next)
	}
	if e.after != nil {
		if err := e.after(r.Key); err != nil {
			return coord.UpdateResult{}, err
		}
	}
	return result, nil
}

func (e *engine) StartUpdate(r coord.UpdateRequest, tell func(coord.UpdateResult, error)) {
	tell(e.Update(context.Background(), r))
}

// Keys returns keys in their own order, which is simpler than that of their tokens.
func (e *engine) Keys(_ context.Context, r coord.KeysRequest) (coord.KeysPage, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.before != nil {
		if err := e.before(false, true, r.Prefix); err != nil {
			return coord.KeysPage{}, err
		}
	}
	var page coord.KeysPage
	for _, key := range slices.Sorted(maps.Keys(e.states)) {
		switch {
		case !strings.HasPrefix(key, r.Prefix) || r.After != nil && key <= r.After.Key:
		case len(page.Keys) == r.Limit:
			return page, nil
		default:
			page.Keys = append(page.Keys, key)
			page.Next = &coord.Position{Keyspace: r.Tenant, Key: key}
		}
	}
	page.Next = nil
	return page, nil
}

func (e *engine) KnownTenant(string) (coord.Tenant, bool) { return coord.Tenant{}, false }

func (e *engine) Write(_ context.Context, r coord.WriteRequest) (coord.WriteResult, error) {
	if err := e.wait(r.Deadline); err != nil {
		return coord.WriteResult{}, &coord.WriteError{Outcome: coord.NotApplied, Err: err}
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.asked = append(e.asked, r)
	if e.before != nil {
		if err := e.before(r.Delete, false, r.Key); err != nil {
			return coord.WriteResult{}, err
		}
	}
	duplicate := false
	if r.IdempotencyKey != "" {
		duplicate = e.records[r.Key+"/"+r.IdempotencyKey]
		e.records[r.Key+"/"+r.IdempotencyKey] = true
	}
	change := coord.ChangeID{Timestamp: e.counter}
	if !duplicate {
		update := coord.Mutation{Kind: coord.MutationSet, Value: r.Value}
		if r.Delete {
			update.Kind = coord.MutationDelete
		}
		if r.TTL > 0 {
			update.Expires = time.Now().Add(r.TTL).UnixNano()
		}
		change = e.store(r.Key, update)
	}
	if e.after != nil {
		if err := e.after(r.Key); err != nil {
			return coord.WriteResult{}, err
		}
	}
	return coord.WriteResult{Clock: coord.Clock{{ID: "c1", Counter: e.counter}}, Replicas: 2, Level: coord.Quorum, Duplicate: duplicate, Change: change}, nil
}

func (e *engine) Read(_ context.Context, r coord.ReadRequest) (coord.ReadResult, error) {
	if err := e.wait(r.Deadline); err != nil {
		return coord.ReadResult{}, err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.before != nil {
		if err := e.before(false, true, r.Key); err != nil {
			return coord.ReadResult{}, err
		}
	}
	found, ok := e.states[r.Key]
	if !ok {
		return coord.ReadResult{}, coord.ErrKeyNotFound
	}
	return coord.ReadResult{Value: found.Value, Change: found.Change, Expires: found.Expires, Clock: coord.Clock{{ID: "c1", Counter: e.counter}}, UpdatedAt: time.UnixMilli(1_700_000_000_000)}, nil
}

// serveHeld serves an engine whose operations wait until their deadline or the end of the test.
func serveHeld(t *testing.T) (e *engine, address string) {
	e = newEngine()
	e.hold = make(chan struct{})
	address, _ = serve(t, e, "", nil)
	t.Cleanup(func() { close(e.hold) })
	return e, address
}

// awaitCount waits until a counter has reached a number.
func awaitCount(t *testing.T, counter *atomic.Int64, want int64) {
	t.Helper()
	for ctx := testContext(t); counter.Load() < want; time.Sleep(time.Millisecond) {
		if ctx.Err() != nil {
			t.Errorf("counted %d, want %d", counter.Load(), want)
			return
		}
	}
}

func (e *engine) wait(due time.Time) error {
	if e.hold == nil {
		return nil
	}
	e.waits.Add(1)
	select {
	case <-e.hold:
		return nil
	case <-time.After(time.Until(due)):
		return coord.ErrDeadlineExceeded
	}
}

func (e *engine) StartWrite(r coord.WriteRequest, w coord.Waiter) {
	if e.hold == nil {
		w.Written(e.Write(context.Background(), r))
		return
	}
	go func() { w.Written(e.Write(context.Background(), r)) }()
}

func (e *engine) StartRead(r coord.ReadRequest, w coord.Waiter) {
	if e.hold == nil {
		w.Found(e.Read(context.Background(), r))
		return
	}
	go func() { w.Found(e.Read(context.Background(), r)) }()
}

// serve serves e at address until stop is called. An empty address stands for a free
// port.
func serve(tb testing.TB, e entry.Engine, address string, change func(*api.Options)) (at string, stop func()) {
	tb.Helper()
	at, end, err := start(e, address, change)
	if err != nil {
		tb.Fatal(err)
	}
	stop = func() {
		if err := end(); err != nil {
			tb.Error(err)
		}
	}
	tb.Cleanup(stop)
	return at, stop
}

func start(e entry.Engine, address string, change func(*api.Options)) (at string, stop func() error, err error) {
	gate, err := entry.New(entry.Options{Engine: e})
	if err != nil {
		return "", nil, err
	}
	opts := api.Options{Gate: gate}
	if change != nil {
		change(&opts)
	}
	server, err := api.New(opts)
	if err != nil {
		return "", nil, err
	}
	if address == "" {
		address = "127.0.0.1:0"
	}
	lis, err := net.Listen("tcp", address)
	if err != nil {
		return "", nil, err
	}
	served := make(chan error, 1)
	go func() { served <- server.Serve(lis) }()
	return lis.Addr().String(), sync.OnceValue(func() error {
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		defer cancel()
		_ = server.Stop(ctx) // cut off requests are what some tests are about
		return <-served
	}), nil
}

func dial(tb testing.TB, address string, opts client.Options) *client.Client {
	tb.Helper()
	c, err := client.Dial(address, opts)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := c.Close(); err != nil {
			tb.Error(err)
		}
	})
	return c
}

func testContext(tb testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	tb.Cleanup(cancel)
	return ctx
}
