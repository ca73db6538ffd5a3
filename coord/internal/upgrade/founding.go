package upgrade

import (
	"context"
	"errors"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/cluster"
)

// FinishFounding raises a new cluster to the version of the build that has founded the cluster, if every process
// supports that version by now. A new cluster cannot simply begin with that version: an empty metadata store may be a
// lost one, and the epoch would upgrade the nodes of the old cluster. Such nodes are never identified, and block Finish.
func FinishFounding(ctx context.Context, c *cluster.Cluster, fill Fill) {
	if !c.View().Topology.Founding() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	defer cancel()
	if _, _, err := Finish(ctx, c, fill); !errors.Is(err, coord.ErrUpgradeBlocked) {
		c.Report(ctx, "raise the version of the new cluster", err)
	}
}

// Found calls FinishFounding after each change of the topology, and periodically, until ctx ends.
// The first retries come quickly, because the connection to a node that was just identified is still being established.
func Found(ctx context.Context, c *cluster.Cluster, fill Fill) {
	pause := backoff.Backoff{First: 10 * time.Millisecond, Limit: 5 * time.Second}
	for {
		v := c.View()
		var retry <-chan time.Time
		if v.Topology.Founding() {
			FinishFounding(ctx, c, fill)
			retry = time.After(pause.Next())
		}
		select {
		case <-ctx.Done():
			return
		case <-v.Superseded():
			pause.Reset()
		case <-retry:
		}
	}
}
