package goclient

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	realengine "github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/internal/wiring"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/frontend"
	"github.com/pairdb/coordinator/rpc/client"
	"github.com/pairdb/coordinator/rpc/entry"
)

// engine is a real engine that counts operations, and can make them fail or wait.
// It maps all tenants to one.
type engine struct {
	*realengine.Coordinator
	tenant string

	mu      sync.Mutex
	asked   []coord.WriteRequest
	effects int64 // writes that were not duplicates
	updates int   // conditional operations
	// An error of before is the response to an operation without effect. An error
	// of after is the response to an operation that has taken effect. Both are
	// called with mu held.
	before func(delete, read bool, key string) error
	after  func(key string) error

	hold  chan struct{} // reads and writes wait until it is closed, and then fail
	waits atomic.Int64  // operations that have come to wait
}

// newEngine returns a shared coordinator with an empty tenant.
func newEngine(tb testing.TB) *engine {
	tb.Helper()
	return &engine{Coordinator: coordinators[0], tenant: newTenant(tb)}
}

// inVirtualTime runs a test with a cluster of its own, and a client of it.
func inVirtualTime(t *testing.T, test func(*testing.T, *engine, *client.Client)) {
	cluster.InVirtualTime(t, func(t *testing.T) {
		c := cluster.New(t, cluster.Config{Latency: 100 * time.Microsecond, Stamps: true})
		e := &engine{Coordinator: c.AddCoordinator(nil).Engine(), tenant: cluster.Tenant}
		c.Bootstrap()
		test(t, e, inMemory(t, e))
	})
}

// put writes a key without faults, and without counting.
func (e *engine) put(tb testing.TB, key, value string) {
	tb.Helper()
	_, err := e.Coordinator.KV.Write(tb.Context(), coord.Free{}, coord.WriteRequest{
		Tenant: e.tenant, Key: key, Value: []byte(value), Level: coord.All,
	})
	if err != nil {
		tb.Fatal(err)
	}
}

// begin counts an operation and returns its injected error.
func (e *engine) begin(count func(), delete, read bool, key string) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if count != nil {
		count()
	}
	if e.before == nil {
		return nil
	}
	return e.before(delete, read, key)
}

// end returns the injected error of an operation that has succeeded.
func (e *engine) end(key string, effect bool) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if effect {
		e.effects++
	}
	if e.after == nil {
		return nil
	}
	return e.after(key)
}

func (e *engine) Write(ctx context.Context, meter coord.Meter, r coord.WriteRequest) (coord.WriteResult, error) {
	if e.hold != nil {
		return coord.WriteResult{}, &coord.WriteError{Outcome: coord.NotApplied, Err: e.wait(r.Deadline)}
	}
	if err := e.begin(func() { e.asked = append(e.asked, r) }, r.Delete, false, r.Key); err != nil {
		return coord.WriteResult{}, err
	}
	r.Tenant = e.tenant
	result, err := e.Coordinator.KV.Write(ctx, meter, r)
	if err != nil {
		return result, err
	}
	return result, e.end(r.Key, !result.Duplicate)
}

func (e *engine) Read(ctx context.Context, meter coord.Meter, r coord.ReadRequest) (coord.ReadResult, error) {
	if e.hold != nil {
		return coord.ReadResult{}, e.wait(r.Deadline)
	}
	if err := e.begin(nil, false, true, r.Key); err != nil {
		return coord.ReadResult{}, err
	}
	r.Tenant = e.tenant
	return e.Coordinator.Locks.Read(ctx, meter, r)
}

func (e *engine) Update(ctx context.Context, meter coord.Meter, r coord.UpdateRequest) (coord.UpdateResult, error) {
	if err := e.begin(func() { e.updates++ }, false, false, r.Key); err != nil {
		return coord.UpdateResult{}, err
	}
	r.Tenant = e.tenant
	result, err := e.Coordinator.Writes.Update(ctx, meter, r)
	if err != nil {
		return result, err
	}
	return result, e.end(r.Key, false)
}

func (e *engine) Transact(
	ctx context.Context, meter coord.Meter, r coord.TransactionRequest,
) (coord.TransactionResult, error) {
	if err := e.begin(func() { e.updates++ }, false, false, ""); err != nil {
		return coord.TransactionResult{}, err
	}
	r.Tenant = e.tenant
	result, err := e.Coordinator.Transactions.Transact(ctx, meter, r)
	if err != nil {
		return result, err
	}
	return result, e.end("", result.Committed)
}

func (e *engine) Keys(ctx context.Context, meter coord.Meter, r coord.KeysRequest) (coord.KeysPage, error) {
	if err := e.begin(nil, false, true, r.Prefix); err != nil {
		return coord.KeysPage{}, err
	}
	rename := func(p *coord.Cursor, keyspace string) *coord.Cursor {
		if p == nil {
			return nil
		}
		return &coord.Cursor{Order: p.Order, Position: coord.Position{Token: p.Token, Keyspace: keyspace, Key: p.Key}}
	}
	asked := r.Tenant
	r.Tenant = e.tenant
	r.After = rename(r.After, e.tenant)
	page, err := e.Coordinator.Keys(ctx, meter, r)
	page.Next = rename(page.Next, asked)
	return page, err
}

func (e *engine) Watch(
	ctx context.Context, meter coord.Meter, r coord.WatchRequest, send func(coord.WatchUpdate) error,
) error {
	r.Tenant = e.tenant
	return e.Coordinator.Watches.Watch(ctx, meter, r, send)
}

func (e *engine) StartWrite(ctx context.Context, meter coord.Meter, r coord.WriteRequest, w coord.Waiter) {
	go func() { w.Written(e.Write(ctx, meter, r)) }()
}

func (e *engine) StartRead(ctx context.Context, meter coord.Meter, r coord.ReadRequest, w coord.Waiter) {
	go func() { w.Found(e.Read(ctx, meter, r)) }()
}

func (e *engine) StartUpdate(
	ctx context.Context, meter coord.Meter, r coord.UpdateRequest, callback func(coord.UpdateResult, error),
) {
	go func() { callback(e.Update(ctx, meter, r)) }()
}

// serveHeld serves an engine whose operations wait until their deadline or the end of the test.
func serveHeld(t *testing.T) (e *engine, address string) {
	e = newEngine(t)
	e.hold = make(chan struct{})
	address, _ = serve(t, e, "", nil)
	t.Cleanup(func() { close(e.hold) })
	return e, address
}

func (e *engine) wait(due time.Time) error {
	e.waits.Add(1)
	select {
	case <-e.hold:
	case <-time.After(time.Until(due)):
	}
	return coord.ErrDeadlineExceeded
}

// served is one of the engines of these tests. The real engine behind the parts may be nil.
type served interface {
	parts() (*entry.Engine, *realengine.Coordinator)
}

// plain is a real engine without changes.
type plain struct{ *realengine.Coordinator }

func (e plain) parts() (*entry.Engine, *realengine.Coordinator) {
	return wiring.Gate(e.Coordinator), e.Coordinator
}

func (e *engine) parts() (*entry.Engine, *realengine.Coordinator) {
	p := wiring.Gate(e.Coordinator)
	p.StartWrite = e.StartWrite
	p.Transactions = e
	p.Keys = e.Keys
	p.Watch = e.Watch
	p.Tenants = oneTenant{p.Tenants, e.tenant}
	return p, e.Coordinator
}

// oneTenant loads the same tenant for every id.
type oneTenant struct {
	entry.Tenants
	id string
}

func (o oneTenant) Cached(ctx context.Context, _ string, minEpoch uint64) (*coord.Tenant, error) {
	return o.Tenants.Cached(ctx, o.id, minEpoch)
}

func newFrontend(e served, o entry.Options) *frontend.Frontend {
	parts, inner := e.parts()
	o.Engine = parts
	return frontend.New(inner, o)
}
