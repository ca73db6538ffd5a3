package cluster

import (
	"context"
	"time"
)

// Repeat runs a task at an interval until ctx ends, and passes the task's errors to Report.
func (c *Cluster) Repeat(ctx context.Context, every time.Duration, what string, task func(context.Context) error) {
	tick := time.NewTicker(every)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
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
