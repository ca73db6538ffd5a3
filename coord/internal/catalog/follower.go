package catalog

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
)

// PollInterval is the time between two polls of the nodes for changes. It grows with the number of nodes, so that
// a coordinator makes at most 100 such calls a second.
func PollInterval(nodes int) time.Duration {
	return max(time.Second, time.Duration(nodes)*10*time.Millisecond)
}

// Follow polls the storage nodes for the changes of other coordinators, until ctx ends. After each poll that a
// majority has answered, polled receives its duration. Options.Changed has by then been called for every change that
// was acknowledged before the poll began. Follow needs no metadata store.
//
// While nothing changes, a summaryPoll suffices. Otherwise a full poll asks all nodes, and writes the topology back.
func (r Reader) Follow(ctx context.Context, polled func(took time.Duration)) {
	c := r.catalog
	summaries := newSummaryPoll(c)
	quiet := false
	poll := func(before *coord.Topology) (current bool) {
		if quiet && summaries.unchanged(ctx, before) {
			return c.options.Learned(*before) == nil // Memory may have a topology that is not in use yet.
		}
		began := time.Now()
		probed, err := c.fromNodes(ctx, probe, lookup) // Other tasks report outages of the nodes.
		if otherStore(before, &probed.stored.topology) {
			c.Compare() // An idle coordinator would otherwise not notice the fence until the next periodic comparison.
		}
		current = c.fetchProbed(ctx, probed, began) && err == nil
		quiet = current && summaries.worthTrying(probed.replies, time.Since(began))
		return current
	}

	for ctx.Err() == nil {
		began := time.Now()
		reading := c.lease.begin()
		before := c.memory.recall(onlyTopology).topology
		if poll(&before) {
			c.contact.note(began)
			c.lease.finish(reading)
			polled(time.Since(began))
		}
		backoff.Sleep(ctx, PollInterval(len(before.Nodes))-time.Since(began))
	}
}
