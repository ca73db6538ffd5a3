package gc

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/kv"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/internal/prune"
	"github.com/pairdb/coordinator/coord/internal/receipt"
)

// Metadata is the part of coord.Metadata that this package uses.
type Metadata interface {
	coord.Checkpoints
	DeletedKeyspaces(ctx context.Context, after string, limit int) ([]string, error)
	ForgetKeyspace(ctx context.Context, keyspace string) error
}

// Keys reads and changes single keys. *kv.Executor implements Keys.
type Keys interface {
	Update(context.Context, coord.Meter, coord.UpdateRequest) (coord.UpdateResult, error)
	ReadKeys(protocol.ReadMode, *cluster.View, []kv.Key) (bytes int64, _ error)
}

// Options configures a Collector.
type Options struct {
	// TombstoneGrace is how long all replicas must have held a tombstone before the tombstone is dropped.
	TombstoneGrace time.Duration
	// Receipts says when receipts and idempotency records end.
	Receipts receipt.Lifetime
	// StripDelay is how long after expiry the bytes of a value are dropped: the longest timeout of
	// an operation plus the highest clock offset that is accepted.
	StripDelay time.Duration
	// PurgeDelay is how long after a tenant's deletion a request with a cached copy of the tenant may still write.
	PurgeDelay time.Duration
}

// Resolver removes what transactions have left behind.
type Resolver interface {
	// ResolveAbandoned ends the transactions that have locked the found keys, and deletes the found transaction records
	// that have not changed since the scan.
	ResolveAbandoned(ctx context.Context, found []cluster.FoundKey) error
	// AwaitUnlocked waits until the locks of the found keys are gone.
	AwaitUnlocked(ctx context.Context, found []cluster.FoundKey) error
}

// Collector removes tombstones, expired values, ended leases and the keys of deleted tenants.
type Collector struct {
	options   Options
	cluster   *cluster.Cluster
	metadata  Metadata
	keys      Keys
	resolver  Resolver
	purges    *prune.Job
	collected atomic.Int64
	// oldestDeath is the earliest deletion or expiry among the versions that the last collection left, or nil.
	oldestDeath atomic.Pointer[time.Time]
	// collectProgress and stripProgress go from 0 to 1, and are nil unless this coordinator runs these jobs.
	collectProgress, stripProgress atomic.Pointer[float64]
}

// New returns a Collector.
func New(c *cluster.Cluster, metadata Metadata, keys Keys, resolver Resolver, options Options) *Collector {
	return &Collector{
		options: options, cluster: c, metadata: metadata, keys: keys, resolver: resolver,
		purges: prune.New(c, metadata),
	}
}

// Run collects garbage until ctx ends. One coordinator is enough, but several may safely collect at once.
func (k *Collector) Run(ctx context.Context) {
	cluster.RunAll(ctx, k.purgeAll, k.stripAll, k.collectAll)
	k.oldestDeath.Store(nil) // A stopped Collector reports no age of garbage, as another coordinator takes over.
	k.collectProgress.Store(nil)
	k.stripProgress.Store(nil)
}

// FillStats sets the fields of s that describe garbage collection.
func (k *Collector) FillStats(s *coord.MaintenanceStats) {
	k.purges.Report(s.Jobs, "purge")
	s.Collected = k.collected.Load()
	if death := k.oldestDeath.Load(); death != nil {
		s.OldestDead = time.Since(*death) // The age keeps rising if no garbage collection finishes.
	}
	if done := k.collectProgress.Load(); done != nil {
		s.Jobs["garbage"] = *done
	}
	if done := k.stripProgress.Load(); done != nil {
		s.Jobs["strip"] = *done
	}
}
