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
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
)

var (
	duration = flag.Duration("proxies.for", 3*time.Second, "how long TestProxies writes")
	restarts = flag.Int("proxies.restarts", 1, "how often the coordinator restarts")
)

// patience limits every wait.
const patience = time.Minute

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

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
	p.find(t)
	c := harness.StartCluster(t, harness.Shape{Coordinators: 1, Nodes: 1, Embedded: true})
	proxy := p.start(t, snippetOf(t, p.file), c.PEM, c.GRPC)
	front := c.Via(proxy.address)
	front.AwaitNodes(1, patience)
	front.Expect(0, "created", "tenant", "create", "other", "-rf", "1")
	dial := func() *client.Client { return front.Client(client.Options{Timeout: patience}) }
	busy := dial()
	slow := dial()
	idle := dial()
	lease, err := slow.Lease(t.Context(), client.LeaseRequest{Name: "leader", TTL: 30 * time.Second})
	must.Succeed(t, err)
	watched := watch(t, dial(), "idle/")

	// Each key is written once, without an idempotency key, so that the client cannot hide a doubt.
	l := harness.NewLoad(t)
	repeat := func(put harness.Put, prefix string, size int, pause time.Duration) {
		l.Run(1, pause, func(_, n int) error { return l.Write(put, fmt.Sprint(prefix, "/", n), size) })
	}
	for i := range 8 {
		repeat(busy.Put, fmt.Sprint("small/", i), 500, 40*time.Millisecond)
	}
	repeat(busy.Put, "medium", 200<<10, duration/40)  // these fill streams
	repeat(busy.Put, "large", 300<<10, duration/20)   // these are unary RPCs
	repeat(slow.Put, "slow", 10, 10*time.Millisecond) // these streams age
	repeat(func(ctx context.Context, key string, value []byte) error {
		_, err := slow.Commit(ctx, client.TransactRequest{
			Then: []client.Step{{Kind: client.StepWrite, Key: key, Value: value}},
		})
		return err
	}, "transaction", 10, 50*time.Millisecond)

	must.Succeed(t, l.Write(idle.Put, "idle/first", 10))
	harness.Pause(t.Context(), duration/2)
	must.Succeed(t, l.Write(idle.Put, "idle/second", 10))
	for i := range *restarts {
		c.Coordinators[0].Stop()
		if i == 0 {
			front.Expect(1, "outcome not_applied", "put", "never", "written")
		}
		c.Coordinators[0].Start()
		must.Succeed(t, l.Write(idle.Put, fmt.Sprint("idle/restarted/", i), 10))
		harness.Pause(t.Context(), duration/time.Duration(4**restarts))
	}
	// A range without a limit gets an RPC of its own.
	idleKeys := client.Step{Kind: client.StepReadRange, Range: client.Range{Prefix: "idle/"}}
	reading := client.TransactRequest{Then: []client.Step{idleKeys}}
	proxy.reconfigure(c.GRPC, func() error { _, err := busy.Commit(t.Context(), reading); return err })
	harness.Pause(t.Context(), duration/4)
	must.Succeed(t, l.Write(idle.Put, "idle/last", 10))
	l.Check(busy)

	watched("idle/first", "idle/second", "idle/restarted/0", "idle/last")
	must.Succeed(t, lease.Err())
	must.Succeed(t, lease.Release())

	backup := filepath.Join(t.TempDir(), "backup")
	front.Expect(0, "", "backup", "-out", backup)
	front.Expect(0, "", "restore", "-merge", backup)
	checkHugeValue(proxy, c.GRPC, busy)
}

// watch watches keys. The function that it returns waits until it has reported some of them.
func watch(t *testing.T, c *client.Client, prefix string) func(keys ...string) {
	var seen sync.Map
	var watching sync.WaitGroup
	t.Cleanup(watching.Wait)
	watching.Go(func() {
		for update, err := range c.Watch(t.Context(), client.WatchRequest{Prefix: prefix, Relist: true}) {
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
func checkHugeValue(proxy *proxy, coordinator string, c *client.Client) {
	t := proxy.t
	value := make([]byte, 3<<20)
	if before, after, limited := strings.Cut(proxy.snippet, "# client_max_body_size"); limited {
		err := c.Put(t.Context(), "huge", value)
		e, _ := errors.AsType[*client.Error](err)
		if !errors.Is(err, client.ErrInvalidRequest) || e.Outcome != client.NotApplied ||
			!strings.Contains(e.Message, "413") {
			t.Errorf("a value above the limit: %v", err)
		}
		proxy.snippet = before + "client_max_body_size" + after
		proxy.reconfigure(coordinator, func() error { return c.Put(t.Context(), "huge", value) })
	}
	must.Succeed(t, c.Put(t.Context(), "huge", value))
	if got, err := c.Get(t.Context(), "huge"); err != nil || len(got) != len(value) {
		t.Errorf("read %d of %d bytes: %v", len(got), len(value), err)
	}
}
