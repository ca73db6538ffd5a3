package upgrade

import (
	"context"
	"errors"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
)

// FinishFounding raises a new cluster to the version of the build that has founded the cluster, if every process
// supports that version by now. A new cluster cannot simply begin with that version: an empty metadata store may be a
// lost one, and the epoch would upgrade the nodes of the old cluster. Such nodes are never identified, and block Finish.
func FinishFounding(ctx context.Context, c *cluster.Cluster) {
	if !founding(&c.View().Topology) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	defer cancel()
	if _, _, err := Finish(ctx, c); !errors.Is(err, coord.ErrUpgradeBlocked) {
		c.Report(ctx, "raise the version of the new cluster", err)
	}
}

func founding(t *coord.Topology) bool { return t.FoundedFor > t.ClusterVersion() }

// Found calls FinishFounding after each change of the topology, and periodically, until ctx ends.
func Found(ctx context.Context, c *cluster.Cluster) {
	for {
		v := c.View()
		var retry <-chan time.Time
		if founding(&v.Topology) {
			FinishFounding(ctx, c)
			retry = time.After(migrateRetry)
		}
		select {
		case <-ctx.Done():
			return
		case <-v.Superseded():
		case <-retry:
		}
	}
}
