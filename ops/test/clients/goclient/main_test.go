package goclient

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/goleak"

	"github.com/pairdb/coordinator/backends/badger"
	"github.com/pairdb/coordinator/backends/pebble"
	"github.com/pairdb/coordinator/backends/sqlite"
	"github.com/pairdb/coordinator/coord"
	realengine "github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/rpc/client"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/grpcapi"
)

// coordinators are shared by the tests in real time. Each test has its own tenant.
var (
	coordinators [2]*realengine.Coordinator
	tenants      atomic.Int64
)

func TestMain(m *testing.M) {
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: dialSystemNameServer}
	if err := errors.Join(withCluster(func() { m.Run() }), goleak.Find()); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// withCluster calls run while the coordinators and three storage nodes are running.
func withCluster(run func()) (err error) {
	ctx := context.Background()
	keep := func(stop func() error) { err = errors.Join(err, stop()) }
	dir, err := os.MkdirTemp("", "pairdb-integration-")
	if err != nil {
		return err
	}
	defer keep(func() error { return os.RemoveAll(dir) })
	metadata, err := sqlite.Open(ctx, sqlite.Options{Path: filepath.Join(dir, "metadata.db")})
	if err != nil {
		return err
	}
	defer keep(metadata.Close)
	records, err := badger.OpenIdempotency(badger.IdempotencyOptions{Dir: filepath.Join(dir, "records")})
	if err != nil {
		return err
	}
	defer keep(records.Close)
	nodes := map[string]coord.Replica{}
	for _, id := range []string{"storage-1", "storage-2", "storage-3"} {
		node, err := pebble.OpenNode(pebble.NodeOptions{ID: id, Dir: "/", FS: vfs.NewMem()})
		if err != nil {
			return err
		}
		defer keep(node.Close)
		nodes[id] = shared{node}
	}
	for i := range coordinators {
		identity, err := metadata.AcquireIdentity(ctx, fmt.Sprint("c", i+1))
		if err != nil {
			return err
		}
		c, err := realengine.New(ctx, realengine.Options{
			Identity: identity, Metadata: metadata, Idempotency: records,
			Connect: func(n coord.StorageNode) (coord.Replica, error) { return nodes[n.ID], nil },
		})
		if err != nil {
			return err
		}
		defer keep(func() error { return c.Close(ctx) })
		for id := range nodes {
			if _, err := c.Members.AddNode(ctx,
				coord.StorageNode{ID: id, Host: "127.0.0.1", Port: 1, VirtualNodes: 32}); err != nil {
				return err
			}
		}
		coordinators[i] = c
	}
	run()
	return nil
}

// shared is a storage node that several coordinators use.
type shared struct{ coord.Replica }

func (shared) Close() error { return nil }

func newTenant(tb testing.TB) string {
	tb.Helper()
	id := fmt.Sprint("tenant-", tenants.Add(1))
	if _, err := coordinators[0].Tenants.CreateTenant(tb.Context(),
		coord.TenantSpec{ID: id, ReplicationFactor: 3}); err != nil {
		tb.Fatal(err)
	}
	return id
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

// serve serves e at address until stop is called. An empty address stands for a free
// port.
func serve(tb testing.TB, e served, address string, change func(*grpcapi.Options)) (at string, stop func()) {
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

func start(e served, address string, change func(*grpcapi.Options)) (at string, stop func() error, err error) {
	if change == nil {
		change = func(*grpcapi.Options) {}
	}
	if address == "" {
		address = "127.0.0.1:0"
	}
	lis, err := net.Listen("tcp", address)
	if err != nil {
		return "", nil, err
	}
	server := newFrontend(e, entry.Options{}).ServeOn(lis, change)
	return lis.Addr().String(), sync.OnceValue(func() error {
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		defer cancel()
		_ = server.Stop(ctx) // cut off requests are what some tests are about
		return server.Wait()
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
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	tb.Cleanup(cancel)
	return ctx
}
