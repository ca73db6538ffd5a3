package gc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/ring"
)

const (
	// recordsPerSecond limits the records that a collection reads on each node. Large ones count once for each KiB.
	recordsPerSecond = 50_000
	// maxParallelRanges limits the ranges that are collected at once.
	maxParallelRanges = 32
)

var errRingChanges = errors.New("the ring is changing")

// collection is one pass around the ring.
type collection struct {
	collector   *Collector
	cluster     *cluster.Cluster
	view        *cluster.View
	awaitsLocks bool // awaitsLocks makes the collection wait until the locks that it finds are gone.

	throttles map[*cluster.Peer]*rate.Limiter
	raising   chan struct{} // raising is a lock, so that ranges do not contend for changing the topology.

	mu         sync.Mutex
	left       oldest
	silent     []*cluster.Peer // silent has the replicas of the ranges in which no node has responded in time.
	unwritable []*cluster.Peer // unwritable has the nodes that have failed a write. Their garbage stays for now.
	incomplete error           // incomplete is the first failure that the collection has continued after.
}

func newCollection(k *Collector) *collection {
	c := &collection{
		collector: k, cluster: k.cluster, view: k.cluster.View(),
		throttles: map[*cluster.Peer]*rate.Limiter{}, raising: make(chan struct{}, 1),
	}
	for _, p := range c.view.Members {
		c.throttles[p] = cluster.NewThrottle(recordsPerSecond)
	}
	return c
}

// run collects all ranges, beginning with that of a token. progress receives the first token of the first unfinished
// range, and the share of the ranges before it. progress is called on the caller's goroutine.
func (c *collection) run(ctx context.Context, from ring.Token, progress func(next ring.Token, done float64)) error {
	ranges, err := c.plan(ctx, from)
	if err != nil || len(ranges) == 0 {
		return err
	}

	// On average, each node works on one range at a time.
	replicas := len(ranges[0].Replicas)
	group, running := errgroup.WithContext(ctx)
	group.SetLimit(min((len(c.view.Members)+replicas-1)/replicas, maxParallelRanges))

	finished := make([]atomic.Bool, len(ranges))
	next := 0
	for i := 0; i < len(ranges) && running.Err() == nil; i++ {
		group.Go(func() error {
			err := c.collectRange(running, &ranges[i])
			finished[i].Store(err == nil)
			return err
		})
		for next < i && finished[next].Load() {
			next++
		}
		progress(ranges[next].Span.First, float64(next)/float64(len(ranges)))
	}
	return cmp.Or(group.Wait(), ctx.Err())
}

// plan returns the ranges in the order in which they are collected.
func (c *collection) plan(ctx context.Context, from ring.Token) ([]cluster.ReplicaRange, error) {
	if c.view.Migration != nil && !c.cluster.StoreDown() {
		return nil, errRingChanges // Collection waits for a migration, unless that waits for the metadata store.
	}
	ctx, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	defer cancel()
	factors, err := c.cluster.Catalog().Reader().ReplicationFactors(ctx)
	if err != nil || len(factors) == 0 {
		return nil, err
	}

	ranges := c.view.ReplicaRanges(ring.Everything(), slices.Max(factors))
	if c.cluster.StoreDown() {
		// All coordinators are collecting. In different orders, they share the deletions instead of contending.
		rand.Shuffle(len(ranges), func(i, j int) { ranges[i], ranges[j] = ranges[j], ranges[i] })
	}
	first := max(slices.IndexFunc(ranges, func(r cluster.ReplicaRange) bool { return r.Span.Contains(from) }), 0)
	return slices.Concat(ranges[first:], ranges[:first]), nil
}

// collectRange collects a range page by page. An error ends the whole collection.
func (c *collection) collectRange(ctx context.Context, r *cluster.ReplicaRange) error {
	options := &c.collector.options
	req := coord.GarbageRequest{
		Span: r.Span, Limit: cluster.ScanPage,
		DeadFor: options.TombstoneGrace, ReceiptTTL: options.Receipts.TTL,
	}
	for {
		began := time.Now()
		responses := c.scan(ctx, r.Replicas, req)
		if c.cluster.View().Topology.Epoch != c.view.Topology.Epoch {
			return errRingChanges
		}
		next, err := c.collectPage(ctx, r.Replicas, responses)
		if err != nil {
			return err
		}
		if err := c.rest(ctx, responses, time.Since(began)); err != nil || next == nil {
			return err
		}
		req.After = next
	}
}

// scan returns the pages of the replicas that respond in time.
func (c *collection) scan(
	ctx context.Context, replicas []*cluster.Peer, req coord.GarbageRequest,
) []cluster.ScanResponse {
	c.mu.Lock()
	allSilent := cluster.Common(replicas, c.silent) == len(replicas)
	c.mu.Unlock()
	if allSilent {
		return nil // Each range without another replica would wait for the whole timeout again.
	}

	began := time.Now()
	responses, err := cluster.ScanAll(ctx, c.view, replicas, cluster.AtLeast(1), req)

	c.mu.Lock()
	defer c.mu.Unlock()
	c.incomplete = cmp.Or(c.incomplete, err) // It is not reported, because the status shows missing nodes.
	if len(responses) == 0 && time.Since(began) >= cluster.BackgroundTimeout {
		c.silent = append(c.silent, replicas...)
	}
	return responses
}

// rest pauses after a page, for the rate limit and for clients.
func (c *collection) rest(ctx context.Context, responses []cluster.ScanResponse, worked time.Duration) error {
	total := 0
	for i := range responses {
		page := &responses[i].Page
		records := max(page.Visited, int(page.ReadBytes>>10))
		if err := cluster.Spend(ctx, c.throttles[responses[i].Peer], int64(records)); err != nil {
			return err
		}
		total += records
	}

	if total > 0 { // Otherwise the time was spent on the network.
		c.cluster.InFlight.Yield(ctx, worked)
	}
	return ctx.Err()
}

// report records a failure that the collection continues after. It ignores nil.
func (c *collection) report(ctx context.Context, what string, err error) {
	if err == nil {
		return
	}
	c.cluster.Report(ctx, what, err)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.incomplete = cmp.Or(c.incomplete, fmt.Errorf("%s: %w", what, err))
}

// noteWrite excludes a node from further drops if a write has failed. Otherwise each page could wait for a frozen
// disk, and the other replicas would drop tombstones that repair then copies back.
func (c *collection) noteWrite(ctx context.Context, p *cluster.Peer, err error) {
	if err == nil {
		return
	}
	c.report(ctx, "collect tombstones", err)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.unwritable = append(c.unwritable, p)
}

// writable reports whether none of the nodes has failed a write.
func (c *collection) writable(peers []*cluster.Peer) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return cluster.Common(peers, c.unwritable) == 0
}
