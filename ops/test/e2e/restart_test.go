//go:build ci || soak

package e2e

import (
	"context"
	"flag"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/rpc/client"
)

var restartOperations = flag.Int64("restart.operations", 5000, "least number of operations in TestRestartsCauseNoErrors")

// All processes are restarted again and again, each directly after the one before.
// For clients this is latency: no operation fails.
func TestRestartsCauseNoErrors(t *testing.T) {
	t.Parallel()
	const clients, patience = 32, 5 * time.Second
	dir := t.TempDir()
	p := harness.StartPair(t, func(i int, listen string) *harness.Process {
		return harness.StartConfiguredAt(t, fmt.Sprintf("coordinator-%d", i+1), dir, listen, harness.QuickRing)
	})
	var done, failed, slowest atomic.Int64
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	operation := func(what string, do func(context.Context) error) {
		began := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		if err := do(ctx); err != nil {
			failed.Add(1)
			t.Errorf("%s failed after %v: %v", what, time.Since(began), err)
		}
		done.Add(1)
		slowest.Store(max(slowest.Load(), int64(time.Since(began))))
	}
	var workers sync.WaitGroup
	for w := range clients {
		c, err := client.Dial(p.Coordinators[0].GRPC+","+p.Coordinators[1].GRPC, client.Options{})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		workers.Go(func() {
			for i := 0; ctx.Err() == nil && failed.Load() < 20; i++ {
				key, value := fmt.Sprintf("%d-%d", w, i%50), fmt.Sprint(i)
				operation("put "+key, func(ctx context.Context) error { return c.Put(ctx, key, []byte(value)) })
				operation("get "+key, func(ctx context.Context) error {
					got, err := c.Get(ctx, key)
					if err == nil && string(got) != value {
						err = fmt.Errorf("got %q, want %q", got, value)
					}
					return err
				})
			}
		})
	}
	rounds := 0
	for ; rounds == 0 || done.Load() < *restartOperations && failed.Load() == 0; rounds++ {
		for i, old := range p.Storage {
			if code := old.Terminate(); code != 0 {
				t.Errorf("storage node %d ended with %d", i+1, code)
			}
			p.Storage[i] = harness.Start(t, harness.ServingLine, "storage", "-id", fmt.Sprintf("storage-%d", i+1),
				"-data", old.Dir, "-listen", old.GRPC, "-ops-listen", "127.0.0.1:0", "-sync=false")
			p.Storage[i].Dir = old.Dir
		}
		for i, old := range p.Coordinators {
			if code := old.Terminate(); code != 0 {
				t.Errorf("coordinator %d ended with %d", i+1, code)
			}
			p.Restart[i]()
		}
	}
	stop()
	workers.Wait()
	t.Logf("%d operations during %d restarts of every process, the slowest took %v",
		done.Load(), rounds, time.Duration(slowest.Load()).Round(time.Millisecond))
}
