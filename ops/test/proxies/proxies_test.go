//go:build ci || soak

package proxies

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/rpc/client"
)

var (
	duration = flag.Duration("proxies.for", 3*time.Second, "how long TestProxies writes")
	restarts = flag.Int("proxies.restarts", 1, "how often the coordinator restarts")
)

// patience limits every wait.
const patience = time.Minute

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// No write fails behind a proxy while its limits apply, the only coordinator restarts, and the
// proxy reloads. A watch and a lease last through all of it.
func TestProxies(t *testing.T) { behindEachProxy(t, *duration) }

func behindEachProxy(t *testing.T, duration time.Duration) {
	var all sync.WaitGroup // they mostly wait, so -parallel does not limit them
	for _, p := range programs {
		all.Go(func() { t.Run(p.name, func(t *testing.T) { behind(t, p, duration) }) })
	}
	all.Wait()
}

func behind(t *testing.T, p program, duration time.Duration) {
	s := startSite(t, p)
	busy, slow, idle := s.dial(), s.dial(), s.dial()
	lease, err := slow.Lease(t.Context(), client.LeaseRequest{Name: "leader", TTL: 30 * time.Second})
	must(t, err)
	watched := watch(t, s.dial(), "idle/")

	l := newLoad(t)
	for i := range 8 {
		l.repeat(busy.Put, fmt.Sprint("small/", i), 500, 40*time.Millisecond)
	}
	l.repeat(busy.Put, "medium", 200<<10, duration/40)  // these fill streams
	l.repeat(busy.Put, "large", 300<<10, duration/20)   // these are unary RPCs
	l.repeat(slow.Put, "slow", 10, 10*time.Millisecond) // these streams age
	l.repeat(func(ctx context.Context, key string, value []byte) error {
		_, err := slow.Commit(ctx, client.TransactRequest{Then: []client.Step{{Kind: client.StepWrite, Key: key, Value: value}}})
		return err
	}, "transaction", 10, 50*time.Millisecond)

	l.write(idle.Put, "idle/first", 10)
	harness.Pause(t.Context(), duration/2)
	l.write(idle.Put, "idle/second", 10)
	for i := range *restarts {
		s.restart(func() {
			if i == 0 {
				s.command(1, "outcome not_applied", "put", "never", "written")
			}
		})
		l.write(idle.Put, fmt.Sprint("idle/restarted/", i), 10)
		harness.Pause(t.Context(), duration/time.Duration(4**restarts))
	}
	reading := client.TransactRequest{Then: []client.Step{{Kind: client.StepRead, Key: "idle/first"}}} // an RPC of its own
	s.proxy.reconfigure(s.coordinator.GRPC, func() error { _, err := busy.Commit(t.Context(), reading); return err })
	harness.Pause(t.Context(), duration/4)
	l.write(idle.Put, "idle/last", 10)
	l.check(busy)

	watched("idle/first", "idle/second", "idle/restarted/0", "idle/last")
	must(t, lease.Err())
	must(t, lease.Release())

	backup := filepath.Join(t.TempDir(), "backup")
	s.command(0, "", "backup", "-out", backup)
	s.command(0, "", "restore", backup)
	s.checkHugeValue(busy)
}

// watch watches keys. The function that it returns waits until it has reported some of them.
func watch(t *testing.T, c *client.Client, prefix string) func(keys ...string) {
	var seen sync.Map
	var watching sync.WaitGroup
	t.Cleanup(watching.Wait)
	watching.Go(func() {
		for update, err := range c.Watch(t.Context(), client.WatchRequest{Prefix: prefix}) {
			if err != nil && t.Context().Err() == nil {
				t.Errorf("watch: %v", err)
			}
			for _, change := range update.Changes {
				seen.Store(change.Key, true)
			}
		}
	})
	return func(keys ...string) {
		harness.Eventually(t, patience, func() error {
			for _, key := range keys {
				if _, ok := seen.Load(key); !ok {
					return fmt.Errorf("the watch has not reported %s", key)
				}
			}
			return nil
		})
	}
}

// checkHugeValue writes a value above the limit of nginx, which the comment in its snippet raises.
func (s *site) checkHugeValue(c *client.Client) {
	t, value := s.t, valueOf("huge", 3<<20)
	if before, after, limited := strings.Cut(s.proxy.snippet, "# client_max_body_size"); limited {
		err := c.Put(t.Context(), "huge", value)
		e, _ := errors.AsType[*client.Error](err)
		if !errors.Is(err, client.ErrInvalidRequest) || e.Outcome != client.NotApplied || !strings.Contains(e.Message, "413") {
			t.Errorf("a value above the limit: %v", err)
		}
		s.proxy.snippet = before + "client_max_body_size" + after
		s.proxy.reconfigure(s.coordinator.GRPC, func() error { return c.Put(t.Context(), "huge", value) })
	}
	must(t, c.Put(t.Context(), "huge", value))
	if got, err := c.Get(t.Context(), "huge"); err != nil || len(got) != len(value) {
		t.Errorf("read %d of %d bytes: %v", len(got), len(value), err)
	}
}
