package engine

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
)

const (
	leaseName    = "housekeeping" // The metadata store holds the lease that elects the coordinator for maintenance under this name.
	leaseTTL     = 5 * time.Second
	leaseRenewal = 1500 * time.Millisecond
	leaseTimeout = time.Second
)

// maintenanceLease elects the coordinator that runs topology changes, anti-entropy and garbage collection.
// The lease only avoids duplicate work: all of this work is safe even if several coordinators do it at once.
type maintenanceLease struct {
	metadata coord.LeaseStore
	report   func(ctx context.Context, what string, err error)
	isolated func() bool // isolated reports that this coordinator reaches no majority of the nodes, while another one does.
	holder   string      // holder names this process as the lease's owner, and is unique even among processes with the same node id.
	tasks    []task

	held    atomic.Bool
	stop    context.CancelFunc // stop ends the maintenance tasks that run while the lease is held, and is nil while none runs.
	running sync.WaitGroup
}

// run runs the tasks while this coordinator holds the lease, until ctx ends.
func (l *maintenanceLease) run(ctx context.Context) {
	tick := time.NewTicker(leaseRenewal)
	defer tick.Stop()
	defer l.release(context.WithoutCancel(ctx))
	for renewed := time.Now(); ; {
		if l.isolated() {
			if l.held.Load() {
				l.release(ctx)
			}
		} else if owned, err := l.acquire(ctx); err == nil && owned {
			renewed = time.Now()
			l.startTasks(ctx)
		} else if err == nil || time.Since(renewed) > leaseTTL-leaseRenewal {
			l.stopTasks()
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

func (l *maintenanceLease) acquire(ctx context.Context) (owned bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, leaseTimeout)
	defer cancel()
	return l.metadata.AcquireLease(ctx, leaseName, l.holder, leaseTTL)
}

func (l *maintenanceLease) release(ctx context.Context) {
	l.stopTasks()
	bounded, cancel := context.WithTimeout(ctx, leaseTimeout)
	defer cancel()
	l.report(ctx, "release the maintenance lease", l.metadata.ReleaseLease(bounded, leaseName, l.holder))
}

func (l *maintenanceLease) startTasks(ctx context.Context) {
	if l.stop != nil {
		return
	}
	ctx, l.stop = context.WithCancel(ctx)
	l.held.Store(true)
	for _, run := range l.tasks {
		l.running.Go(func() { run(ctx) })
	}
}

func (l *maintenanceLease) stopTasks() {
	if l.stop != nil {
		l.stop()
		l.running.Wait()
		l.stop = nil
		l.held.Store(false)
	}
}
