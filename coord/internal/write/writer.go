package write

import (
	"cmp"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/kv"
	"github.com/pairdb/coordinator/coord/internal/receipt"
	"github.com/pairdb/coordinator/coord/internal/response"
	"github.com/pairdb/coordinator/coord/internal/txn"
	"github.com/pairdb/coordinator/coord/internal/unique"
	"github.com/pairdb/coordinator/coord/workers"
)

// A stamped write with a larger value has an idempotency record. All attempts of a call must agree on these limits, so
// they can change only with the cluster version.
const (
	// MaxPutBytes leaves room in a transaction for the longest key.
	MaxPutBytes = coord.MaxChangedBytes - 64<<10
	// MaxUpdateBytes limits UpdateRequest.Cost. More would not fit into a round, and locks would write it three times.
	MaxUpdateBytes = 128 << 10
)

// HotKeys knows the keys for which requests compete. *hotkey.Tracker implements HotKeys.
type HotKeys interface {
	Hot(tenant, key string) bool
	Conflict(tenant, key string, remote bool)
}

// Writer runs the clients' writes of one key. It is safe for concurrent use, and needs a call of Close.
type Writer struct {
	Cluster      *cluster.Cluster
	HotKeys      HotKeys
	Keys         *kv.Executor     // Keys runs a plain put or delete.
	Transactions *txn.Manager     // Transactions runs a plain update, which waits for locks.
	Unique       *unique.Enforcer // Unique runs a write that must be a transaction.
	Records      *receipt.Store
	Responses    *response.Cache     // Responses is nil without a store.
	Place        string              // Place is that of the store (see coord.StoreName).
	Former       coord.FormerRecords // Former is nil unless the metadata store is Postgres.
	Stores       kv.Records          // Stores has the records that say which way a request has taken.

	// AdmitStamp rejects a stamp that the cluster cannot honour.
	AdmitStamp func(coord.Stamp) error

	WriteTimeout   time.Duration
	DefaultLevel   coord.Level
	IdempotencyTTL time.Duration

	workers workers.Pool // workers run the steps that block.
}

// Close ends the idle goroutines, and waits for the entries that are on their way to the store.
func (x *Writer) Close() {
	x.workers.Close()
	if x.Responses != nil {
		x.Responses.Close()
	}
}

func (x *Writer) topology() *coord.Topology { return &x.Cluster.View().Topology }

func (x *Writer) orDefault(level coord.Level) coord.Level { return cmp.Or(level, x.DefaultLevel) }

// levelOf returns the level of an update or a stamped write, which need a majority in any case.
func (x *Writer) levelOf(requested coord.Level) coord.Level {
	return max(x.orDefault(requested), coord.Quorum)
}

// deadline returns a request's deadline, or the end of the write timeout if it has none.
func (x *Writer) deadline(own time.Time) time.Time {
	if own.IsZero() {
		return time.Now().Add(x.WriteTimeout)
	}
	return own
}

// writeResult returns the result of a put or delete that has run as an update.
func writeResult(r *coord.UpdateResult) coord.WriteResult {
	return coord.WriteResult{
		Replicas: r.Replicas, Level: r.Level, Duplicate: r.Duplicate, Change: r.Change,
		Clock: r.Clock,
	}
}

// updateResult is the inverse of writeResult.
func updateResult(r *coord.WriteResult) coord.UpdateResult {
	return coord.UpdateResult{
		Replicas: r.Replicas, Level: r.Level, Duplicate: r.Duplicate, Change: r.Change, Clock: r.Clock,
	}
}
