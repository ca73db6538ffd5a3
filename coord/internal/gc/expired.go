package gc

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord/internal/cluster"
)

const stripInterval = 5 * time.Second

// stripAll has the nodes drop the bytes of expired values, periodically until ctx ends.
func (k *Collector) stripAll(ctx context.Context) {
	k.cluster.Repeat(ctx, stripInterval, "drop the bytes of expired values", k.stripOnce)
}

func (k *Collector) stripOnce(ctx context.Context) error {
	median, known := k.cluster.Clock.MedianWall()
	if !known {
		return nil
	}
	before := median.Add(-k.options.StripDelay).UnixNano()
	// A node that is silent or has much to do continues in the next round.
	ctx, cancel := context.WithTimeout(ctx, stripInterval)
	defer cancel()
	// Errors are not reported here: the state of a node shows that it is down or full, and it logs all others.
	cluster.AskEach(slices.Collect(maps.Values(k.cluster.View().Peers)), func(p *cluster.Peer) (more bool, err error) {
		for more = true; more && err == nil; {
			more, err = p.Replica.DropExpiredValues(ctx, before)
		}
		return more, err
	})
	return nil
}
