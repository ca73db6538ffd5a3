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

	"github.com/jackc/pgx/v5"

	"github.com/pairdb/coordinator/backends/postgrestest"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/conformance"
)

func isLost(i coord.Identity) bool {
	select {
	case <-i.Lost:
		return true
	default:
		return false
	}
}

// After a restart of the server, an open store works again by itself.
func TestServerRestarts(t *testing.T) {
	server := postgrestest.Start(t)
	address := server.Database(t)
	s := opened(t, Options{URL: address})
	records := must(s.Idempotency(IdempotencyOptions{}))(t)
	t.Cleanup(func() { closed(t, records) })
	ctx := t.Context()
	changes := listen(t, s)
	must(s.CreateTenant(ctx, "shop", 3, 0))(t)
	wantChange(t, changes, coord.MetadataEvent{Tenant: "shop"})
	must(records.Reserve(ctx, someKey, coord.Fingerprint{}, someTry, time.Hour))(t)
	assigned := must(records.AssignVersion(ctx, someKey, coord.Fingerprint{}, someTry, head(7), nil))(t)
	held := must(s.AcquireIdentity(ctx, "c1"))(t)
	given := must(s.AcquireIdentity(ctx, "c2"))(t)
	version := uint64(0)
	for what, end := range map[string]func(testing.TB){"killed": server.Kill, "stopped": server.Stop} {
		end(t)
		// Calls wait for the server, but not for longer than half of their time.
		hasty, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
		_, tenant := s.Tenant(hasty, "shop")
		_, topology := s.Topology(hasty)
		_, create := s.CreateTenant(hasty, "other", 3, 0)
		_, acquire := s.AcquireIdentity(hasty, "c3")
		_, lease := s.AcquireLease(hasty, "l", "c1", time.Minute)
		for call, err := range map[string]error{
			"Tenant": tenant, "CreateTenant": create, "AcquireIdentity": acquire, "AcquireLease": lease, "Ping": s.Ping(hasty),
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
		if _, err := records.Reserve(hasty, someKey, coord.Fingerprint{}, someTry, time.Minute); !errors.Is(err, coord.ErrIdempotencyUnavailable) {
			t.Errorf("Reserve while the server is %s: got %v, want ErrIdempotencyUnavailable", what, err)
		}
		cancel()
		if isLost(held) {
			t.Errorf("the server is %s, so nobody else can have the id, but it is lost", what)
		}
		if given.Release != nil {
			if err := given.Release(); err != nil {
				t.Errorf("release while the server is %s: %v", what, err)
			}
			given.Release = nil
		}
		server.Start(t)
		wantChange(t, changes, coord.MetadataEvent{Lost: true})
		must(s.Tenant(ctx, "shop"))(t)
		if record := must(records.Reserve(ctx, someKey, coord.Fingerprint{}, coord.AttemptID{9}, time.Minute))(t); record.State != assigned.State || record.Attempt != assigned.Attempt {
			t.Errorf("after the server was %s the record is %+v, want %+v", what, record, assigned)
		}
		other := opened(t, Options{URL: address})
		must(other.CreateTenant(ctx, what, 3, 0))(t)
		wantChange(t, changes, coord.MetadataEvent{Tenant: what})
		version++
		if err := other.SetTopology(ctx, coord.TopologyStep{Next: coord.Topology{Version: version, Epoch: version}}); err != nil {
			t.Error(err)
		}
		wantChange(t, changes, coord.MetadataEvent{Topology: true})
		// The id is still the first one's, with its incarnation; the other, that
		// was released meanwhile, is free.
		conformance.WantTaken(t, other, "c1")
		free := must(other.AcquireIdentity(ctx, "c2"))(t)
		if err := free.Release(); err != nil {
			t.Error(err)
		}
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

// endSession terminates the connection of a store's session on the server.
func endSession(t *testing.T, s *Store) {
	t.Helper()
	var pid int64
	err := s.session.do(t.Context(), &request{run: func(context.Context, *pgx.Conn) error {
		pid = int64(s.session.found.process)
		return nil
	}})
	if err != nil {
		t.Fatal(err)
	}
	must(s.db.pool.Exec(t.Context(), "SELECT pg_terminate_backend($1)", pid))(t)
}

// A node id is lost if another process has taken it, or had it, while the session was
// disconnected.
func TestIdentityTakenMeanwhile(t *testing.T) {
	server := postgrestest.Shared(t)
	for what, keeps := range map[string]bool{"another has it": true, "another had it": false} {
		t.Run(what, func(t *testing.T) {
			address := server.Database(t)
			name := databaseName(t, address)
			former, next := opened(t, Options{URL: address}), opened(t, Options{URL: address})
			must(former.ReplicationFactors(t.Context()))(t) // its pool has a connection
			held := must(former.AcquireIdentity(t.Context(), "c1"))(t)
			other := must(former.AcquireIdentity(t.Context(), "c2"))(t)
			changes := listen(t, former)
			admin := changed(t, address, func(u *url.URL) { u.Path = "/postgres" })
			server.Administer(t, admin, "ALTER DATABASE "+name+" ALLOW_CONNECTIONS false")
			endSession(t, former)
			taken := must(next.AcquireIdentity(t.Context(), "c1"))(t)
			if taken.Writer.Incarnation != 2 {
				t.Errorf("the next holder has incarnation %d, want 2", taken.Writer.Incarnation)
			}
			if !keeps {
				if err := taken.Release(); err != nil {
					t.Error(err)
				}
			}
			if isLost(held) {
				t.Error("lost before it could be known")
			}
			server.Administer(t, admin, "ALTER DATABASE "+name+" ALLOW_CONNECTIONS true")
			wantChange(t, changes, coord.MetadataEvent{Lost: true})
			select {
			case <-held.Lost:
			case <-time.After(5 * time.Second):
				t.Error("the former holder is not told")
			}
			if isLost(other) {
				t.Error("an id that nobody else had is lost too")
			}
			if err := held.Release(); err != nil {
				t.Errorf("release of a lost id: %v", err)
			}
			if keeps {
				conformance.WantTaken(t, former, "c1")
			}
		})
	}
}

func TestCloseEndsIdentities(t *testing.T) {
	address := postgrestest.Shared(t).Database(t)
	s, other := open(t, Options{URL: address}), opened(t, Options{URL: address})
	held := must(s.AcquireIdentity(t.Context(), "c1"))(t)
	closed(t, s)
	if !isLost(held) {
		t.Error("the store is closed and the id is not lost")
	}
	if err := held.Release(); err != nil {
		t.Errorf("release after close: %v", err)
	}
	must(other.AcquireIdentity(t.Context(), "c1"))(t)
}

// wire forwards connections to an address until it is cut.
type wire struct {
	listener net.Listener
	to       string
	mu       sync.Mutex
	near     []net.Conn
	reject   atomic.Int64 // how many more connections are closed at once
	before   chan func()  // runs before the next bytes reach the far side
	group    sync.WaitGroup
	ended    chan struct{}
}

func newWire(t *testing.T, to string) *wire {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	w := &wire{listener: listener, to: to, before: make(chan func(), 1), ended: make(chan struct{})}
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
			_, _ = io.Copy(io.MultiWriter(w, far), near)
			<-w.ended
			_ = far.Close()
		})
	}
}

// Write sees the bytes for the far side before they are sent.
func (w *wire) Write(p []byte) (int, error) {
	select {
	case run := <-w.before:
		run()
	default:
	}
	return len(p), nil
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

// The network breaks, and the server does not notice, so the session's former connection
// still has its locks.
func TestConnectionCut(t *testing.T) {
	server := postgrestest.Shared(t)
	address := server.Database(t)
	w := newWire(t, server.Address())
	s := opened(t, Options{URL: changed(t, address, func(u *url.URL) { u.Host = w.listener.Addr().String() })})
	changes := listen(t, s)
	must(s.CreateTenant(t.Context(), "shop", 3, 0))(t)
	wantChange(t, changes, coord.MetadataEvent{Tenant: "shop"})
	held := must(s.AcquireIdentity(t.Context(), "c1"))(t)
	w.cut()
	must(s.Tenant(t.Context(), "shop"))(t)
	wantChange(t, changes, coord.MetadataEvent{Lost: true})
	if isLost(held) {
		t.Error("the id is lost, though only its former holder's connection was in the way")
	}
	other := opened(t, Options{URL: address})
	conformance.WantTaken(t, other, "c1")
	must(s.CreateTenant(t.Context(), "again", 3, 0))(t)
	wantChange(t, changes, coord.MetadataEvent{Tenant: "again"})
}

// The caller gives up while its attempt is on the way, and then the id becomes free.
func TestAbandonedAttemptLeavesTheIdentity(t *testing.T) {
	server := postgrestest.Shared(t)
	address := server.Database(t)
	held := must(opened(t, Options{URL: address}).AcquireIdentity(t.Context(), "c1"))(t)
	w := newWire(t, server.Address())
	s := opened(t, Options{URL: changed(t, address, func(u *url.URL) { u.Host = w.listener.Addr().String() })})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	w.before <- func() {
		cancel()
		if err := held.Release(); err != nil {
			t.Error(err)
		}
	}
	if got, err := s.AcquireIdentity(ctx, "c1"); !errors.Is(err, context.Canceled) {
		t.Fatalf("the abandoned attempt: %+v, %v", got.Writer, err)
	}
	if next := must(s.AcquireIdentity(t.Context(), "c1"))(t); next.Writer.Incarnation != 2 {
		t.Errorf("the second holder has incarnation %d", next.Writer.Incarnation)
	}
}

// Calls wait for a server that cannot be reached for a moment.
func TestCallsWaitForTheServer(t *testing.T) {
	server := postgrestest.Shared(t)
	w := newWire(t, server.Address())
	s := opened(t, Options{URL: changed(t, server.Database(t), func(u *url.URL) { u.Host = w.listener.Addr().String() })})
	records := must(s.Idempotency(IdempotencyOptions{}))(t)
	t.Cleanup(func() { closed(t, records) })
	for what, call := range map[string]func() error{
		"an update": func() error {
			_, err := s.CreateTenant(t.Context(), "shop", 3, 0)
			return err
		},
		"a read": func() error {
			_, err := s.Topology(t.Context())
			return err
		},
		"a reservation": func() error {
			_, err := records.Reserve(t.Context(), someKey, coord.Fingerprint{}, someTry, time.Hour)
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

// A watcher that is too slow gets a Lost instead of further changes, and delays nobody.
func TestSlowWatcher(t *testing.T) {
	s := opened(t, Options{URL: postgrestest.Shared(t).Database(t)})
	ctx, stop := context.WithCancel(t.Context())
	entered, leave := make(chan struct{}), make(chan struct{})
	var told []coord.MetadataEvent
	var group sync.WaitGroup
	group.Go(func() {
		s.Watch(ctx, func(c coord.MetadataEvent) {
			if told = append(told, c); len(told) == 1 {
				close(entered)
				<-leave
			}
			if c.Tenant == "last" {
				stop()
			}
		})
	})
	<-entered
	for range 2 {
		must(s.db.pool.Exec(t.Context(), `INSERT INTO tenants (id, replication_factor, created_at, updated_at, keyspace, since)
			SELECT id, 3, 0, 0, id, 0 FROM (SELECT 'tenant-' || n || clock_timestamp() AS id FROM generate_series(1, $1) AS n) AS ids`, maxPending))(t)
	}
	eventually(t, "no room for changes", func() bool {
		s.session.mu.Lock()
		defer s.session.mu.Unlock()
		for w := range s.session.watchers {
			return len(w.lost) == 1
		}
		return false
	})
	close(leave)
	eventually(t, "told of the last", func() bool {
		if ctx.Err() != nil {
			return true
		}
		_, err := s.CreateTenant(t.Context(), "last", 3, 0)
		if errors.Is(err, coord.ErrTenantExists) {
			err = s.DeleteTenant(t.Context(), "last")
		}
		return err != nil
	})
	group.Wait()
	lost := 0
	for _, c := range told {
		if c.Lost {
			lost++
		}
	}
	// There may be too many changes again while the watcher catches up.
	if lost < 2 || lost > 3 || len(told) > maxPending+10 {
		t.Errorf("told of %d changes, Lost %d times; want the beginning's and one for those without room", len(told), lost)
	}
}
