//go:build soak

package commands

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/rpc/client"
)

func TestClientLeavesPausedCoordinator(t *testing.T) {
	p := harness.StartCluster(t, separate(2, harness.QuickRing))
	clientContinues(t, p, func(during func()) {
		p.Coordinators[0].Pause()
		defer p.Coordinators[0].Resume()
		during()
	})
}

// clientContinues checks that a client of two coordinators regains its rate, and keeps its lease,
// during a fault of one of them. The log has the time that this took. Package goclient
// asserts it, in virtual time.
func clientContinues(t *testing.T, p *harness.Cluster, fault func(during func())) {
	// Workers pause between operations, so that the rate depends little on the machine.
	const workers, pause, interval = 16, 20 * time.Millisecond, 250 * time.Millisecond
	c := p.All().Client(client.Options{})
	lease, err := c.Lease(t.Context(), client.LeaseRequest{Name: "leader", TTL: 6 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	l := harness.NewLoad(t)
	// A write in doubt may take effect after the fault, so each key is written once.
	var write harness.Step = func(worker, n int) error { return l.Write(c.Put, fmt.Sprint(worker, "/", n), 10) }
	l.Run(workers, pause, write.Excusing(inDoubt), func(_, _ int) error {
		_, err := c.Get(t.Context(), "warm")
		return err
	})
	rates := func(span time.Duration) (perSecond []int64) {
		for range span / interval {
			before := l.Done.Load()
			began := time.Now()
			time.Sleep(interval)
			perSecond = append(perSecond, int64(float64(l.Done.Load()-before)/time.Since(began).Seconds()))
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
	l.Check(p.Coordinators[1].Client(client.Options{}))
}
