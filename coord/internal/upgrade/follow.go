package upgrade

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
)

const (
	migrateTimeout = 30 * time.Second
	migrateRetry   = 5 * time.Second
)

// Follow calls migrate with the cluster version, and again whenever the version rises, until ctx ends.
// A failed call is retried.
func Follow(ctx context.Context, c *cluster.Cluster, migrate func(context.Context, coord.ClusterVersion) error) {
	for done := coord.ClusterVersion(0); ; {
		v := c.View()
		var retry <-chan time.Time
		if version := v.Topology.ClusterVersion(); version > done {
			bounded, cancel := context.WithTimeout(ctx, migrateTimeout)
			err := migrate(bounded, version)
			cancel()
			c.Report(ctx, "follow the cluster version", err)
			if err == nil {
				done = version
			} else {
				retry = time.After(migrateRetry)
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-v.Superseded():
		case <-retry:
		}
	}
}
