//go:build soak

package e2e

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/rpc/client"
)

// A client of two coordinators continues, and keeps its lease, while one of them is paused.
// The log has its rate. Package integration asserts the times, in virtual time.
func TestClientLeavesPausedCoordinator(t *testing.T) {
	const workers, interval = 16, 250 * time.Millisecond
	dir := t.TempDir()
	p := harness.StartPair(t, func(i int, listen string) *harness.Process {
		return harness.StartConfiguredAt(t, fmt.Sprintf("coordinator-%d", i+1), dir, listen, harness.QuickRing)
	})
	c, err := client.Dial(p.Coordinators[0].GRPC+","+p.Coordinators[1].GRPC, client.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	lease, err := c.Lease(t.Context(), client.LeaseRequest{Name: "leader", TTL: 6 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	var succeeded, doubts atomic.Int64
	var stopped atomic.Bool
	var running sync.WaitGroup
	for worker := range workers {
		running.Go(func() {
			for n := worker; !stopped.Load(); n++ {
				var err error
				if n%2 == 0 {
					err = c.Put(t.Context(), fmt.Sprint("k", worker), nil)
				} else {
					_, err = c.Get(t.Context(), "warm")
				}
				var failed *client.Error
				switch {
				case err == nil:
					succeeded.Add(1)
				case errors.As(err, &failed) && failed.Outcome == client.InDoubt && errors.Is(err, client.ErrUnavailable):
					doubts.Add(1)
				default:
					t.Error(err)
					return
				}
			}
		})
	}
	rates := func(span time.Duration) (perSecond []int64) {
		for range span / interval {
			before, began := succeeded.Load(), time.Now()
			time.Sleep(interval)
			perSecond = append(perSecond, int64(float64(succeeded.Load()-before)/time.Since(began).Seconds()))
		}
		return perSecond
	}
	t.Logf("operations per second, every %v: %v", interval, rates(2*time.Second))
	p.Coordinators[0].Pause()
	defer p.Coordinators[0].Resume()
	t.Logf("while one coordinator is paused: %v", rates(8*time.Second))
	stopped.Store(true)
	running.Wait()
	t.Logf("%d writes are in doubt", doubts.Load())
	if err := errors.Join(context.Cause(lease.Context()), lease.Release()); err != nil {
		t.Error(err)
	}
}
