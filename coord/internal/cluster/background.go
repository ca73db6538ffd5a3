package cluster

import (
	"context"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/panics"
)

// Repeat runs a task at an interval until ctx ends, and passes the task's errors to Report.
func (c *Cluster) Repeat(ctx context.Context, every time.Duration, what string, task func(context.Context) error) {
	for ticks := time.Tick(every); AwaitTick(ctx, ticks); {
		c.Report(ctx, what, task(ctx))
	}
}

// Report passes an error of background work to Events.Background, unless the
// work was stopped by the end of ctx.
func (c *Cluster) Report(ctx context.Context, what string, err error) {
	if f := c.options.Events.Background; f != nil && err != nil && ctx.Err() == nil {
		f(what, err)
	}
}

// Violated passes a violated invariant (see coord.Invariant) to Events.Background, and returns it. It ignores nil.
func (c *Cluster) Violated(err error) error {
	c.Report(context.Background(), coord.InvariantWork, err)
	return err
}

// ReportPanic passes a recovered panic to Events.Background, which logs and counts it.
func (c *Cluster) ReportPanic(err error) { c.options.reportPanic(err) }

func (o *Options) reportPanic(err error) {
	if f := o.Events.Background; f != nil {
		f(panics.Work, err)
	}
}

// RunAll runs tasks concurrently, and returns when all have returned.
func RunAll(ctx context.Context, tasks ...func(context.Context)) {
	var all sync.WaitGroup
	for _, task := range tasks {
		all.Go(func() { task(ctx) })
	}
	all.Wait()
}

// AwaitTick waits for the next tick, and reports false if ctx ends first.
func AwaitTick(ctx context.Context, ticks <-chan time.Time) bool {
	select {
	case <-ctx.Done():
		return false
	case <-ticks:
		return true
	}
}
