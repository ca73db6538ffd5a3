package backup

import (
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/kv"
)

// Options configures a Service.
type Options struct {
	Metadata       coord.Checkpoints // keeps the time of the last backup
	CopyRate       int64             // bytes per second that one export reads
	TombstoneGrace time.Duration     // limits the age of the base of an incremental backup
}

// Service exports and imports the versions of tenants. It is safe for concurrent use.
type Service struct {
	options Options
	cluster *cluster.Cluster
	kv      *kv.Executor
	locks   kv.Locks
	last    atomic.Int64 // see Last
}

// New returns a Service that reads and writes keys through x.
func New(c *cluster.Cluster, x *kv.Executor, locks kv.Locks, options Options) *Service {
	return &Service{options: options, cluster: c, kv: x, locks: locks}
}
