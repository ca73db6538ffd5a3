package backup

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/kv"
)

// Options configures a Service.
type Options struct {
	Metadata       coord.Checkpoints // Metadata keeps the time of the last backup.
	CopyRate       int64             // CopyRate limits each export, in bytes per second.
	TombstoneGrace time.Duration     // An incremental backup needs a previous backup younger than this.
	// ReplicationFactors returns the replication factors of all tenants, in ascending order.
	ReplicationFactors func(context.Context) ([]int, error)
	Commit             CommitDecoder
	Promises           Promises
}

// Promises ends the multi-key promises of storage nodes.
type Promises interface {
	// Pause makes nodes refuse new promises until the time "then" after the call, and waits for a few seconds at most,
	// until they have none. errs[i] wraps coord.ErrPromisesOpen if peers[i] has some left.
	Pause(
		ctx context.Context, v *cluster.View, peers []*cluster.Peer, enough cluster.Enough, then time.Duration,
	) (errs []error)
}

// Service exports and imports the versions of tenants. Service is safe for concurrent use.
type Service struct {
	options Options
	cluster *cluster.Cluster
	kv      *kv.Executor
	locks   kv.Locks
	pause   atomic.Int64 // pause is the time.Duration for which the last cut has held the commits.
	lost    atomic.Uint64

	last    atomic.Pointer[lastBackup] // last is what the metadata store has, or nil.
	unsaved atomic.Pointer[lastBackup] // unsaved is what the metadata store has missed, or nil.
}

// Stats returns how long the last snapshot has made writes wait, and how many exports have found their snapshot lost.
func (s *Service) Stats() (pause time.Duration, lost uint64) {
	return time.Duration(s.pause.Load()), s.lost.Load()
}

// New returns a Service that reads and writes keys through x.
func New(c *cluster.Cluster, x *kv.Executor, locks kv.Locks, options Options) *Service {
	return &Service{options: options, cluster: c, kv: x, locks: locks}
}
