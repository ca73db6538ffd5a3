package cluster

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Coordinators record themselves in the metadata store. The record of one that has
// died ends after announcementTTL.
const (
	announcementTTL      = 15 * time.Second
	announcementInterval = 5 * time.Second
	announcementTimeout  = 2 * time.Second
)

// Coordinators returns the running coordinators of the cluster, ordered by node id.
func (c *Cluster) Coordinators(ctx context.Context) ([]coord.RunningCoordinator, error) {
	ctx, cancel := context.WithTimeout(ctx, announcementTimeout)
	defer cancel()
	return c.catalog.Coordinators(ctx)
}

// announceSelf keeps the record of this coordinator until ctx ends, and then removes it.
func (c *Cluster) announceSelf(ctx context.Context) {
	tick := time.NewTicker(announcementInterval)
	defer tick.Stop()
	for {
		c.Report(ctx, "announce this coordinator", c.record(ctx, announcementTTL))
		select {
		case <-ctx.Done():
			last := context.WithoutCancel(ctx)
			c.Report(last, "remove the record of this coordinator", c.record(last, 0))
			return
		case <-tick.C:
		}
	}
}

func (c *Cluster) record(ctx context.Context, ttl time.Duration) error {
	bounded, cancel := context.WithTimeout(ctx, announcementTimeout)
	defer cancel()
	return c.catalog.Announce(bounded, c.Self(), ttl)
}

// Self returns the record of this coordinator.
func (c *Cluster) Self() coord.RunningCoordinator {
	return coord.RunningCoordinator{
		Writer: c.identity.writer(), Version: c.options.Version, Supports: c.options.Supports, StartedAt: c.startedAt,
		GRPCAddress: c.options.GRPCAddress, OpsAddress: c.options.OpsAddress,
	}
}
