package gc

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/cluster"
)

const (
	stripInterval = 5 * time.Second
	// minStripStep limits the rate of a node's steps. Writes run between the steps. A longer rest for their sake would
	// let them add expiring values faster than those are stripped.
	minStripStep = 20 * time.Millisecond
)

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
	_, errs := cluster.AskEach(k.cluster.View().AllPeers(), func(p *cluster.Peer) (more bool, err error) {
		for more = true; more && err == nil; {
			began := time.Now()
			more, err = cluster.AskAtAnyEpoch(ctx, p, coord.StripRequest{Before: before})
			if more {
				backoff.Sleep(ctx, minStripStep-time.Since(began))
			}
		}
		return more, err
	})

	finished := 0
	for _, err := range errs {
		if err == nil {
			finished++
		}
	}
	k.stripProgress.Store(new(float64(finished) / float64(max(len(errs), 1))))
	return nil
}
