package rebalance

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/kv"
)

// Metadata is the part of coord.Metadata that this package uses.
type Metadata interface {
	coord.Checkpoints
	ReplicationFactors(ctx context.Context) ([]int, error)
	Tenant(ctx context.Context, id string) (coord.Tenant, error)
	Topology(ctx context.Context) (coord.Topology, error)
}

// Options configures a Rebalancer.
type Options struct {
	CopyRate     int64         // bytes per second
	CleanupDelay time.Duration // how long nodes keep the ranges that they no longer own
}

// Rebalancer queues and runs topology changes. It is safe for concurrent use, but
// only one Run may be active at a time.
type Rebalancer struct {
	options  Options
	cluster  *cluster.Cluster
	kv       *kv.Executor
	metadata Metadata

	wake     chan struct{} // capacity 1
	polled   time.Time     // when migrate last read the store
	reported time.Time     // when tendDisks last reported that an operator is needed

	keys   atomic.Int64 // copied
	bytes  atomic.Int64
	copied atomic.Pointer[copied] // progress of the current migration, if this coordinator copies it

	mu    sync.Mutex
	stuck map[string]string // why a migration does not continue, by its id
}

// New returns a Rebalancer that copies keys through x.
func New(c *cluster.Cluster, x *kv.Executor, metadata Metadata, options Options) *Rebalancer {
	return &Rebalancer{options: options, cluster: c, kv: x, metadata: metadata, wake: make(chan struct{}, 1)}
}

// Run runs the queued migrations and rebuilds older and damaged disks until ctx ends. One
// coordinator is enough, but it is safe if several do it.
func (r *Rebalancer) Run(ctx context.Context) {
	var disks sync.WaitGroup
	disks.Go(func() { r.watchDisks(ctx) })
	disks.Go(func() { r.healAll(ctx) })
	r.migrate(ctx)
	disks.Wait()
}

// Stats counts what a Rebalancer has copied since the start.
type Stats struct {
	Keys  int64
	Bytes int64 // of values
}

// Stats returns the totals.
func (r *Rebalancer) Stats() Stats {
	return Stats{Keys: r.keys.Load(), Bytes: r.bytes.Load()}
}
