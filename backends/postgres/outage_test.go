//go:build ci || soak

package postgres

import (
	"context"
	"errors"
	"io"
	"net"
	"net/url"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/backends/postgrestest"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/conformance"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// After a restart of the server, an open store works again by itself.
func TestServerRestarts(t *testing.T) {
	server := postgrestest.Start(t)
	address := server.Database(t)
	s := opened(t, Options{URL: address})
	ctx := t.Context()
	must.Value(s.CreateTenant(ctx, coord.TenantSpec{ID: "shop", ReplicationFactor: 3}, 0))(t)
	held := must.Value(s.AcquireIdentity(ctx, "c1"))(t)
	version := uint64(0)
	for what, end := range map[string]func(testing.TB){"killed": server.Kill, "stopped": server.Stop} {
		end(t)
		// Calls wait for the server, but not for longer than half of their time.
		hasty, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
		_, tenant := s.Tenant(hasty, "shop")
		_, topology := s.Topology(hasty)
		_, create := s.CreateTenant(hasty, coord.TenantSpec{ID: "other", ReplicationFactor: 3}, 0)
		_, acquire := s.AcquireIdentity(hasty, "c3")
		_, lease := s.AcquireLease(hasty, "l", "c1", time.Minute)
		for call, err := range map[string]error{
			"Tenant": tenant, "CreateTenant": create, "AcquireIdentity": acquire, "AcquireLease": lease,
			"Ping":      s.Ping(hasty),
			"MarkDirty": s.MarkDirty(hasty, "n1", []uint16{1}), "Topology": topology,
			"SetTopology":    s.SetTopology(hasty, coord.TopologyStep{Next: coord.Topology{Version: version + 1}}),
			"SaveCheckpoint": s.SaveCheckpoint(hasty, "c", nil),
		} {
			if !errors.Is(err, coord.ErrMetadataUnavailable) {
				t.Errorf("%s while the server is %s: got %v, want ErrMetadataUnavailable", call, what, err)
			} else {
				wantNoSecret(t, err)
			}
		}
		cancel()
		if isLost(held) {
			t.Errorf("the server is %s, so nobody else can have the id, but it is lost", what)
		}
		server.Start(t)
		awaitPings(t, s)
		must.Value(s.Tenant(ctx, "shop"))(t)
		other := opened(t, Options{URL: address})
		must.Value(other.CreateTenant(ctx, coord.TenantSpec{ID: what, ReplicationFactor: 3}, 0))(t)
		version++
		err := other.SetTopology(ctx, coord.TopologyStep{Next: coord.Topology{Version: version, Epoch: version}})
		if err != nil {
			t.Error(err)
		}
		must.Eventually(t, "the lease is renewed", func() (renewed bool) {
			const query = "SELECT ends > pg_postmaster_start_time() + $1::interval FROM leases WHERE name = " +
				"'node id/c1'"
			return other.db.pool.QueryRow(ctx, query, IdentityLease).Scan(&renewed) == nil && renewed
		})
		conformance.WantTaken(t, other, "c1")
		if isLost(held) {
			t.Errorf("after the server was %s the id is lost, though nobody else had it", what)
		}
	}
	if err := held.Release(); err != nil {
		t.Error(err)
	}
	if isLost(held) {
		t.Error("an id that was released is called lost")
	}
}

// wire forwards connections to an address until it is cut.
type wire struct {
	listener net.Listener
	to       string
	mu       sync.Mutex
	near     []net.Conn
	reject   atomic.Int64 // how many more connections are closed at once
	group    sync.WaitGroup
	ended    chan struct{}
}

func newWire(t *testing.T, to string) *wire {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	w := &wire{listener: listener, to: to, ended: make(chan struct{})}
	w.group.Go(w.accept)
	t.Cleanup(func() {
		close(w.ended)
		_ = listener.Close()
		w.cut()
		w.group.Wait()
	})
	return w
}

func (w *wire) accept() {
	for {
		near, err := w.listener.Accept()
		if err != nil {
			return
		}
		if w.reject.Add(-1) >= 0 {
			_ = near.Close()
			continue
		}
		far, err := net.Dial("tcp", w.to)
		if err != nil {
			_ = near.Close()
			continue
		}
		w.mu.Lock()
		w.near = append(w.near, near)
		w.mu.Unlock()
		w.group.Go(func() {
			_, _ = io.Copy(near, far)
			_ = near.Close()
		})
		w.group.Go(func() {
			// The far side does not notice that the near side has closed.
			_, _ = io.Copy(far, near)
			<-w.ended
			_ = far.Close()
		})
	}
}

// cut closes all connections. New ones are forwarded.
func (w *wire) cut() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, c := range w.near {
		_ = c.Close()
	}
	w.near = nil
}

// Calls wait for a server that cannot be reached for a moment.
func TestCallsWaitForTheServer(t *testing.T) {
	server := postgrestest.Shared(t)
	w := newWire(t, server.Address())
	s := opened(t, Options{
		URL: changed(t, server.Database(t), func(u *url.URL) { u.Host = w.listener.Addr().String() }),
	})
	for what, call := range map[string]func() error{
		"an update": func() error {
			_, err := s.CreateTenant(t.Context(), coord.TenantSpec{ID: "shop", ReplicationFactor: 3}, 0)
			return err
		},
		"a read": func() error {
			_, err := s.Topology(t.Context())
			return err
		},
	} {
		w.reject.Store(3)
		w.cut()
		if err := call(); err != nil {
			t.Errorf("%s: %v", what, err)
		}
	}
}
