package rebalance

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/kv"
	"github.com/pairdb/coordinator/coord/internal/prune"
)

// Metadata is the part of coord.Metadata that this package uses.
type Metadata interface {
	ReplicationFactors(ctx context.Context) ([]int, error)
	Tenant(ctx context.Context, id string) (coord.Tenant, error)
	Topology(ctx context.Context) (coord.Topology, error)
}

// Options configures a Rebalancer.
type Options struct {
	Checkpoints  coord.Checkpoints // Checkpoints keeps the progress of migrations and cleanups.
	Promises     Promises          // Promises ends the multi-key promises before each migration.
	CopyRate     int64             // CopyRate limits how fast a migration copies data, in bytes per second.
	CleanupDelay time.Duration     // CleanupDelay is how long a node keeps ranges that have moved away.
}

// Rebalancer queues and runs topology changes. Rebalancer is safe for concurrent use, but
// only one Run may be active at a time.
type Rebalancer struct {
	options  Options
	cluster  *cluster.Cluster
	kv       *kv.Executor
	metadata Metadata
	ready    readiness
	drainer  *drainer
	cleanup  *prune.Job

	wake     chan struct{} // wake makes Rebalancer.migrate look for work now, and has capacity 1.
	polled   time.Time     // polled is when Rebalancer.migrate last read the topology from the metadata store.
	reported time.Time     // reported is when the task that looks for outdated disk copies last returned an error.

	keys   atomic.Int64 // keys counts the keys that migrations have copied.
	bytes  atomic.Int64
	copied atomic.Pointer[copied] // copied is the progress of the last migration that this coordinator has run.

	postponed map[string]postponement // postponed has ids of migrations as keys, and belongs to Rebalancer.migrate.

	mu    sync.Mutex
	stuck map[string]string // stuck maps a migration's id to the reason why the migration waits.
}

// New returns a Rebalancer that copies keys through x.
func New(c *cluster.Cluster, x *kv.Executor, metadata Metadata, options Options) *Rebalancer {
	return &Rebalancer{
		options: options, cluster: c, kv: x, metadata: metadata, cleanup: prune.New(c, options.Checkpoints),
		ready: readiness{c, metadata}, wake: make(chan struct{}, 1), stuck: map[string]string{},
		postponed: map[string]postponement{},
		drainer:   &drainer{cluster: c, metadata: metadata, promises: options.Promises},
	}
}

// Run runs the queued migrations, and rebuilds disks that are corrupt or were restored from an outdated copy, until
// ctx ends. One coordinator is enough, but several may safely run at once.
func (r *Rebalancer) Run(ctx context.Context) {
	cluster.RunAll(ctx, r.watchDisks, r.healAll, r.migrate, r.watchDrains)
}

func (r *Rebalancer) watchDrains(ctx context.Context) {
	r.cluster.Repeat(ctx, drainPoll, "end a draining epoch", r.drainer.endUnused)
}

// FillStats sets the fields of s that describe migrations.
func (r *Rebalancer) FillStats(s *coord.MaintenanceStats) {
	s.KeysCopied = r.keys.Load()
	s.BytesCopied = r.bytes.Load()
	r.cleanup.Report(s.Jobs, "cleanup")

	if last := r.copied.Load(); last != nil && s.LeaseHolder {
		s.Jobs["migration"] = 1
		if m, running := r.RunningMigration(); running {
			s.Jobs["migration"] = m.Part
		}
	}
}

// now returns the cluster's time in the form that the topology stores.
func (r *Rebalancer) now() time.Time { return r.cluster.Clock.Wall().UTC() }

// edit computes the next version of a topology, like the callback of cluster.Cluster.ChangeTopology.
type edit func(*coord.Topology) (coord.Topology, error)

// change stores an edit of background work, within cluster.BackgroundTimeout.
func change(ctx context.Context, c *cluster.Cluster, next edit) error {
	ctx, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	defer cancel()
	return c.ChangeTopology(ctx, func(t *coord.Topology) (step coord.TopologyStep, err error) {
		step.Next, err = next(t)
		return step, err
	})
}
