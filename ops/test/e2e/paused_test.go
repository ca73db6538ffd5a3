//go:build soak

package e2e

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/rpc/client"
)

func TestClientLeavesPausedCoordinator(t *testing.T) {
	dir := t.TempDir()
	p := harness.StartPair(t, func(i int, listen string) *harness.Process {
		return harness.StartConfiguredAt(t, fmt.Sprintf("coordinator-%d", i+1), dir, listen, harness.QuickRing)
	})
	clientContinues(t, p, func(during func()) {
		p.Coordinators[0].Pause()
		defer p.Coordinators[0].Resume()
		during()
	})
}

// clientContinues checks that a client of two coordinators regains its rate, and keeps its lease,
// during a fault of one of them. The log has the time that this took. Package integration
// asserts it, in virtual time.
func clientContinues(t *testing.T, p *harness.Pair, fault func(during func())) {
	// Workers pause between operations, so that the rate depends little on the machine.
	const workers, pause, interval = 16, 20 * time.Millisecond, 250 * time.Millisecond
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
				time.Sleep(pause)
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
				case errors.As(err, &failed) && failed.Outcome == client.InDoubt:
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
	before := rates(3 * time.Second)
	t.Logf("operations per second, every %v: %v", interval, before)
	enough := slices.Sorted(slices.Values(before))[len(before)/2] * 8 / 10
	fault(func() {
		during := rates(10 * time.Second)
		t.Logf("during the fault: %v", during)
		if !slices.ContainsFunc(during[len(during)/2:], func(rate int64) bool { return rate >= enough }) {
			t.Errorf("the rate stays below %d", enough)
		}
		for len(during) > 0 && during[len(during)-1] >= enough {
			during = during[:len(during)-1]
		}
		t.Logf("the rate stays above 80 %% from %v on", time.Duration(len(during))*interval)
		if err := errors.Join(context.Cause(lease.Context()), lease.Release()); err != nil {
			t.Error(err)
		}
	})
	stopped.Store(true)
	running.Wait()
	t.Logf("%d writes are in doubt", doubts.Load())
}
