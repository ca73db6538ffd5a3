package engine_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// waiter receives one response and counts how often it was called.
type waiter struct {
	notified chan struct{}
	times    atomic.Int32
	written  coord.WriteResult
	found    coord.ReadResult
	err      error
}

func newWaiter() *waiter { return &waiter{notified: make(chan struct{}, 1)} }

func (w *waiter) Written(r coord.WriteResult, err error) {
	w.times.Add(1)
	w.written = r
	w.err = err
	w.notified <- struct{}{}
}

func (w *waiter) Found(r coord.ReadResult, err error) {
	w.times.Add(1)
	w.found = r
	w.err = err
	w.notified <- struct{}{}
}

func (w *waiter) wait(t testing.TB) error {
	t.Helper()
	select {
	case <-w.notified:
		return w.err
	case <-time.After(10 * time.Second):
		t.Fatal("no response within 10 s")
		return nil
	}
}

func TestKV_StartedOperations(t *testing.T) {
	run(t, func(t *testing.T) {
		e := start(newCluster(t, 3), nil)
		w := newWaiter()
		e.KV.StartWrite(context.Background(), coord.Free{}, coord.WriteRequest{
			Tenant: cluster.Tenant, Key: "k", Value: []byte("v"), Level: coord.All, IdempotencyKey: "i",
		}, w)
		err := w.wait(t)
		if err != nil || w.written.Replicas != 3 || w.written.Level != coord.All || w.written.Clock.Counter("c1") != 1 {
			t.Fatalf("write: %+v, %v", w.written, err)
		}
		e.KV.StartWrite(context.Background(), coord.Free{}, coord.WriteRequest{
			Tenant: cluster.Tenant, Key: "k", Value: []byte("v"), IdempotencyKey: "i",
		}, w)
		if err := w.wait(t); err != nil || !w.written.Duplicate {
			t.Fatalf("the same write again: %+v, %v", w.written, err)
		}
		e.Locks.StartRead(context.Background(), coord.Free{},
			coord.ReadRequest{Tenant: cluster.Tenant, Key: "k"}, w)
		if err := w.wait(t); err != nil || !bytes.Equal(w.found.Value, []byte("v")) {
			t.Fatalf("read: %+v, %v", w.found, err)
		}
		e.KV.StartWrite(context.Background(), coord.Free{},
			coord.WriteRequest{Tenant: cluster.Tenant, Key: "k", Delete: true}, w)
		if err := w.wait(t); err != nil {
			t.Fatalf("delete: %v", err)
		}
		e.Locks.StartRead(context.Background(), coord.Free{},
			coord.ReadRequest{Tenant: cluster.Tenant, Key: "k"}, w)
		if err := w.wait(t); !errors.Is(err, coord.ErrKeyNotFound) {
			t.Errorf("read of a deleted key: %v", err)
		}
		e.KV.StartWrite(context.Background(), coord.Free{}, coord.WriteRequest{Tenant: "nobody", Key: "k"}, w)
		if err := w.wait(t); !errors.Is(err, coord.ErrTenantNotFound) || outcome(err) != coord.NotApplied {
			t.Errorf("write of an unknown tenant: %v", err)
		}
		e.Locks.StartRead(context.Background(), coord.Free{}, coord.ReadRequest{Tenant: "nobody", Key: "k"}, w)
		if err := w.wait(t); !errors.Is(err, coord.ErrTenantNotFound) {
			t.Errorf("read of an unknown tenant: %v", err)
		}
		if err := e.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		e.KV.StartWrite(context.Background(), coord.Free{}, coord.WriteRequest{Tenant: cluster.Tenant, Key: "k"}, w)
		if err := w.wait(t); !errors.Is(err, coord.ErrShuttingDown) || outcome(err) != coord.NotApplied {
			t.Errorf("write after Close: %v", err)
		}
		e.Locks.StartRead(context.Background(), coord.Free{},
			coord.ReadRequest{Tenant: cluster.Tenant, Key: "k"}, w)
		if err := w.wait(t); !errors.Is(err, coord.ErrShuttingDown) {
			t.Errorf("read after Close: %v", err)
		}
	})
}

// A deadline ends the wait like the end of a context. What was sent continues.
func TestKV_DeadlineOfARequest(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		e := start(c, nil)
		put(t, e, "k", "before", coord.All)
		const soon = 30 * time.Millisecond
		late := func(what string, err error, want coord.Outcome) {
			t.Helper()
			if !errors.Is(err, coord.ErrDeadlineExceeded) || !errors.Is(err, context.DeadlineExceeded) ||
				outcome(err) != want {
				t.Errorf("%s: %v, %v; want %v", what, err, outcome(err), want)
			}
		}
		release := hold(t, c.Nodes()...)
		_, err := e.KV.Write(t.Context(), coord.Free{}, coord.WriteRequest{
			Tenant: cluster.Tenant, Key: "k", Value: []byte("x"), Deadline: time.Now().Add(soon),
		})
		late("write that has sent nothing", err, coord.NotApplied)
		_, err = e.Locks.Read(t.Context(), coord.Free{}, coord.ReadRequest{
			Tenant: cluster.Tenant, Key: "k", Deadline: time.Now().Add(soon),
		})
		if !errors.Is(err, coord.ErrDeadlineExceeded) {
			t.Errorf("read: %v", err)
		}
		w := newWaiter()
		e.KV.StartWrite(context.Background(), coord.Free{}, coord.WriteRequest{
			Tenant: cluster.Tenant, Key: "k", Value: []byte("x"), Deadline: time.Now().Add(soon),
		}, w)
		late("started write that has sent nothing", w.wait(t), coord.NotApplied)
		e.Locks.StartRead(context.Background(), coord.Free{}, coord.ReadRequest{
			Tenant: cluster.Tenant, Key: "k", Deadline: time.Now().Add(soon),
		}, w)
		if err := w.wait(t); !errors.Is(err, coord.ErrDeadlineExceeded) {
			t.Errorf("started read: %v", err)
		}
		release()

		// The clock is read, and then every node holds back the write itself.
		release = holdIf(t, func(call *coord.Call) bool { return call.Kind == coord.CallApply }, c.Nodes()...)
		w = newWaiter()
		e.KV.StartWrite(context.Background(), coord.Free{}, coord.WriteRequest{
			Tenant:   cluster.Tenant,
			Key:      "sent",
			Value:    []byte("late"),
			Level:    coord.One,
			Deadline: time.Now().Add(time.Second),
		}, w)
		late("started write that was sent", w.wait(t), coord.InDoubt)
		release()
		must.Eventually(t, "the write that was sent takes effect", func() bool {
			value, err := get(t, e, "sent", coord.Quorum)
			return err == nil && value == "late"
		})
		if w.times.Load() != 1 {
			t.Errorf("the waiter was notified %d times", w.times.Load())
		}
	})
}

// slowTenants is a metadata store that delays tenants until it is released.
type slowTenants struct {
	coord.Metadata
	let chan struct{}
}

func (m slowTenants) Tenant(ctx context.Context, id string) (coord.Tenant, error) {
	select {
	case <-m.let:
		return m.Metadata.Tenant(ctx, id)
	case <-ctx.Done():
		return coord.Tenant{}, fmt.Errorf("%w: %w", coord.ErrMetadataUnavailable, ctx.Err())
	}
}

func TestKV_StartDoesNotWaitForATenant(t *testing.T) {
	run(t, func(t *testing.T) {
		let := make(chan struct{})
		e := start(newCluster(t, 3), func(o *engine.Options) { o.Metadata = slowTenants{o.Metadata, let} })
		late := newWaiter()
		done := newWaiter()
		e.KV.StartWrite(context.Background(), coord.Free{},
			coord.WriteRequest{Tenant: cluster.Tenant, Key: "k", Deadline: time.Now().Add(20 * time.Millisecond)}, late)
		e.KV.StartWrite(context.Background(), coord.Free{},
			coord.WriteRequest{Tenant: cluster.Tenant, Key: "k", Value: []byte("v")},
			done)
		if err := late.wait(t); !errors.Is(err, coord.ErrDeadlineExceeded) || outcome(err) != coord.NotApplied {
			t.Errorf("while metadata is silent: %v", err)
		}
		close(let)
		if err := done.wait(t); err != nil {
			t.Errorf("once the tenant is known: %v", err)
		}
	})
}
