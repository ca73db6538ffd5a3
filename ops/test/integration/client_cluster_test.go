package integration

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/pairdb/coordinator/backends/badger"
	"github.com/pairdb/coordinator/backends/pebble"
	"github.com/pairdb/coordinator/backends/sqlite"
	"github.com/pairdb/coordinator/coord"
	realengine "github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/rpc/client"
)

// startCluster starts real coordinators with three storage nodes and the tenant "default".
func startCluster(t *testing.T, coordinators int) []*realengine.Coordinator {
	t.Helper()
	dir := t.TempDir()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	metadata, err := sqlite.Open(t.Context(), sqlite.Options{Path: filepath.Join(dir, "metadata.db")})
	must(err)
	t.Cleanup(func() { metadata.Close() })
	records, err := badger.OpenIdempotency(badger.IdempotencyOptions{Dir: filepath.Join(dir, "records")})
	must(err)
	t.Cleanup(func() { records.Close() })
	nodes := map[string]coord.Replica{}
	for _, id := range []string{"storage-1", "storage-2", "storage-3"} {
		node, err := pebble.OpenNode(pebble.NodeOptions{ID: id, Dir: filepath.Join(dir, id)})
		must(err)
		t.Cleanup(func() { node.Close() })
		nodes[id] = shared{node}
	}
	var all []*realengine.Coordinator
	for i := range coordinators {
		identity, err := metadata.AcquireIdentity(t.Context(), fmt.Sprint("c", i))
		must(err)
		c, err := realengine.New(t.Context(), realengine.Options{
			Identity: identity, Metadata: metadata, Idempotency: records,
			Connect: func(n coord.StorageNode) (coord.Replica, error) { return nodes[n.ID], nil },
		})
		must(err)
		t.Cleanup(func() {
			if err := c.Close(context.Background()); err != nil {
				t.Error(err)
			}
			identity.Release()
		})
		all = append(all, c)
	}
	for id := range nodes {
		_, err := all[0].AddNode(t.Context(), coord.StorageNode{ID: id, Host: "127.0.0.1", Port: 1, VirtualNodes: 32})
		must(err)
	}
	_, err = all[0].CreateTenant(t.Context(), "default", 3)
	must(err)
	return all
}

// shared is a storage node that several coordinators use. The test closes it.
type shared struct{ coord.Replica }

func (shared) Close() error { return nil }

// A watch sees the last value of each key, and no older value after a newer one, while the
// coordinators restart in turn. So does a cache.
func TestWatchSurvivesRestarts(t *testing.T) {
	const keys, writes, restarts = 20, 100, 6 // writes between two restarts
	cluster := startCluster(t, 2)
	var addresses [2]string
	var stops [2]func() error
	restart := func(i int) error {
		if stops[i] != nil {
			if err := stops[i](); err != nil {
				return err
			}
		}
		var err error
		addresses[i], stops[i], err = start(cluster[i], addresses[i], nil)
		return err
	}
	if err := errors.Join(restart(0), restart(1)); err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := errors.Join(stops[0](), stops[1]()); err != nil {
			t.Error(err)
		}
	}()
	c, ctx := dial(t, addresses[0]+","+addresses[1], client.Options{}), testContext(t)
	cache := c.Cache(client.CacheOptions{Prefix: "k"})
	defer cache.Close()

	written := make(chan error, 1)
	write := func() error {
		for n := range writes * restarts {
			_, err := cluster[n%2].Write(ctx, coord.WriteRequest{Tenant: "default", Key: fmt.Sprint("k", n%keys), Value: []byte(strconv.Itoa(n)), Level: coord.Quorum})
			if err != nil {
				return err
			}
			if n%writes == 0 {
				if err := restart(n / writes % 2); err != nil {
					return err
				}
			}
		}
		return nil
	}
	seen, begun := map[string]int{}, false
	complete := func() bool {
		for _, n := range seen {
			if n < writes*restarts-keys {
				return false
			}
		}
		return len(seen) == keys
	}
	for u, err := range c.Watch(ctx, client.WatchRequest{Prefix: "k", Values: true}) {
		if err != nil {
			t.Fatalf("%v; seen %v", err, seen)
		}
		if !begun {
			begun = true
			go func() { written <- write() }()
		}
		for _, change := range u.Changes {
			n, err := strconv.Atoi(string(change.Value))
			if err != nil || n < seen[change.Key] {
				t.Errorf("%s is %q after %d", change.Key, change.Value, seen[change.Key])
			}
			seen[change.Key] = n
		}
		if complete() {
			break
		}
	}
	if err := <-written; err != nil {
		t.Fatal(err)
	}
	for key, n := range seen {
		for {
			value, err := cache.Get(ctx, key)
			if err != nil && !errors.Is(err, client.ErrKeyNotFound) {
				t.Fatal(err)
			}
			if string(value) == strconv.Itoa(n) {
				break
			}
			if ctx.Err() != nil {
				t.Fatalf("%s is %q in the cache, want %d", key, value, n)
			}
			time.Sleep(time.Millisecond)
		}
	}
}
