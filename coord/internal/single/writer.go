package single

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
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

// Writer runs writes of one key. It is safe for concurrent use. All fields are required.
type Writer struct {
	Cluster *cluster.Cluster
	HotKeys HotKeys
	// Transact is unique.Enforcer.Transact.
	Transact func(context.Context, coord.Meter, coord.TransactionRequest) (coord.TransactionResult, error)
	// PlainUpdate is txn.Manager.Update, and StartPlainWrite is kv.Executor.StartWrite.
	PlainUpdate     func(context.Context, coord.Meter, coord.UpdateRequest) (coord.UpdateResult, error)
	StartPlainWrite func(context.Context, coord.Meter, coord.WriteRequest, coord.Waiter)
	// AdmitStamp rejects a stamp that the cluster cannot honour.
	AdmitStamp func(coord.Stamp) error

	WriteTimeout time.Duration
	DefaultLevel coord.Level
}

// Deadline returns a request's deadline, or the end of the write timeout if it has none.
func (x *Writer) Deadline(own time.Time) time.Time {
	if own.IsZero() {
		return time.Now().Add(x.WriteTimeout)
	}
	return own
}

// WriteResult returns the result of a put or delete that has run as an update.
func WriteResult(r *coord.UpdateResult) coord.WriteResult {
	return coord.WriteResult{
		Replicas: r.Replicas, Level: r.Level, Duplicate: r.Duplicate, Change: r.Change,
		Clock: r.Clock,
	}
}
