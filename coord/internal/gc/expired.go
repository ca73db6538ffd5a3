package gc

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord/internal/cluster"
)

const stripInterval = 5 * time.Second

// stripAll periodically tells the nodes to drop the bytes of expired values, until ctx ends.
func (k *Collector) stripAll(ctx context.Context) {
	k.cluster.Repeat(ctx, stripInterval, "drop the bytes of expired values", k.stripOnce)
}

func (k *Collector) stripOnce(ctx context.Context) error {
	median, known := k.cluster.Clock.MedianWall()
	if !known {
		return nil
	}
	before := median.Add(-k.options.StripDelay).UnixNano()
	// A node that has not dropped all expired values by the timeout continues in the next periodic call.
	ctx, cancel := context.WithTimeout(ctx, stripInterval)
	defer cancel()
	// Errors are ignored: a node's status shows that the node is down or full, and the node logs other errors.
	cluster.AskEach(k.cluster.View().AllPeers(), func(p *cluster.Peer) (more bool, err error) {
		for more = true; more && err == nil; {
			more, err = p.Replica.DropExpiredValues(ctx, before)
		}
		return more, err
	})
	return nil
}
