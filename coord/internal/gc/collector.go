package gc

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
)

// Options configures a Collector.
type Options struct {
	// TombstoneGrace is how long all replicas must have held a tombstone.
	TombstoneGrace time.Duration
	// PurgeDelay is how long after a tenant's deletion a request with a cached
	// copy of the tenant may still write.
	PurgeDelay time.Duration
}

// Collector removes tombstones, expired values and the keys of deleted tenants.
type Collector struct {
	options   Options
	cluster   *cluster.Cluster
	metadata  coord.Metadata
	collected atomic.Int64
}

// New returns a Collector.
func New(c *cluster.Cluster, metadata coord.Metadata, options Options) *Collector {
	return &Collector{options: options, cluster: c, metadata: metadata}
}

// Run collects until ctx ends. One coordinator is enough, but it is safe if
// several do it.
func (k *Collector) Run(ctx context.Context) {
	var purge sync.WaitGroup
	purge.Go(func() { k.purgeAll(ctx) })
	k.collectAll(ctx)
	purge.Wait()
}

// Stats contains the totals of a Collector since the start.
type Stats struct {
	Collected int64 // tombstones and expired values
}

// Stats returns the totals. It is safe for concurrent use.
func (k *Collector) Stats() Stats { return Stats{Collected: k.collected.Load()} }
