package cluster

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Coordinators record themselves in the metadata store. A dead coordinator's record expires after announcementTTL.
const (
	announcementTTL      = 15 * time.Second
	announcementInterval = 5 * time.Second
	announcementTimeout  = 2 * time.Second
)

// Coordinators returns the running coordinators of the cluster, ordered by node id.
func (c *Cluster) Coordinators(ctx context.Context) ([]coord.RunningCoordinator, error) {
	ctx, cancel := context.WithTimeout(ctx, announcementTimeout)
	defer cancel()
	return c.options.Metadata.Coordinators(ctx)
}

// announce renews this coordinator's record in the metadata store until ctx ends, and then removes the record.
func (k *Identity) announce(ctx context.Context) {
	ticks := time.Tick(announcementInterval)
	for running := true; running; running = AwaitTick(ctx, ticks) {
		k.report(ctx, "announce this coordinator", k.record(ctx, announcementTTL))
	}
	last := context.WithoutCancel(ctx)
	k.report(last, "remove the record of this coordinator", k.record(last, 0))
}

func (k *Identity) record(ctx context.Context, ttl time.Duration) error {
	if k.Provisional() {
		return nil // The record would outlast the provisional id, and show this coordinator twice.
	}
	bounded, cancel := context.WithTimeout(ctx, announcementTimeout)
	defer cancel()
	return k.options.Metadata.Announce(bounded, k.Self(), ttl)
}

// Self returns the record that this coordinator announces in the metadata store.
func (k *Identity) Self() coord.RunningCoordinator {
	return coord.RunningCoordinator{
		Writer: k.Writer(), Version: k.options.Version, Supports: k.options.Supports, StartedAt: k.startedAt,
		GRPCAddress: k.options.GRPCAddress, OpsAddress: k.options.OpsAddress,
	}
}
