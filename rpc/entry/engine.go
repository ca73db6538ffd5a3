package entry

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Engine holds the parts of the engine that execute the requests which a Gate has admitted.
//
// All errors wrap the sentinel errors of package coord. Every error of a write, an update or a transaction is a
// *coord.WriteError. A function whose name begins with Start returns at once. The response arrives exactly once,
// at the latest when the request's deadline passes or the context ends. Every function must obey the context's
// guard (package guard). A Start function that panics never responds.
type Engine struct {
	// StartWrite starts to write a value or to delete a key.
	StartWrite   func(context.Context, coord.Meter, coord.WriteRequest, coord.Waiter)
	Transactions Transactions
	Tenants      Tenants
	Records      TenantRecords // Records may be nil. The Gate then notices a changed tenant only in a request.
	// ConfirmTokens fails if the coordinator may have missed a revocation. It may be nil.
	ConfirmTokens func(context.Context) error
	// Keys returns a page of a tenant's keys.
	Keys func(context.Context, coord.Meter, coord.KeysRequest) (coord.KeysPage, error)
	// ReadsTogether reports whether Keys can serve reads at a level (see coord.KeysRequest.Keys). It may be nil.
	ReadsTogether func(coord.Level) bool
	// Query returns a page of the keys whose values meet some conditions.
	Query func(context.Context, coord.Meter, coord.QueryRequest) (coord.QueryPage, error)
	// Indexes returns the definitions of the secondary indexes. It never waits, and may be nil.
	Indexes func() []coord.Index
	// TermFormat returns how the cluster compares values. It never waits, and may be nil.
	TermFormat func() coord.TermFormat
	// Watch passes changed keys to send until ctx ends.
	Watch func(ctx context.Context, m coord.Meter, req coord.WatchRequest, send func(coord.WatchUpdate) error) error
	// WatchTenants is like Watch for many tenants. It calls send concurrently for different tenants, and takes an error
	// of send for a failure of that tenant.
	WatchTenants func(
		ctx context.Context, meterOf func(tenant string) coord.Meter, req coord.WatchTenantsRequest,
		send func(coord.TenantUpdate) error,
	) error
	// Follow returns a token if one of a request's keys is contended, and otherwise "". Requests with the same token
	// are cheapest at one coordinator. Follow never waits.
	Follow func(tenant string, keys ...string) string
	// Conflict counts that requests have competed for a key, and Hot reports whether Follow would name that key.
	// Neither waits, and both may be nil.
	Conflict func(tenant, key string, remote bool)
	Hot      func(tenant, key string) bool
	// Topology returns the newest topology that the coordinator knows. It never waits, and may be nil.
	Topology func() *coord.Topology
	// Group returns NAME/VIRTUAL-NODES for the group whose keys are cheapest at this coordinator, or "". It never
	// waits, and may be nil.
	Group func() string
	// StoredSizes asks the storage nodes how much tenants store.
	StoredSizes func(context.Context, []coord.Tenant) (coord.StoredSizes, error)
	// Now returns the current time on the clock that decides whether keys have expired. Now never waits.
	Now func() time.Time
	// StampTime returns the time from which clients derive their stamps, or 0 for none. It never waits, and may be nil.
	StampTime func() coord.Stamp
	// Dormant returns an error while the cluster serves no keys, until its upgrade is finished. It never waits, and may
	// be nil.
	Dormant func() error
	// PageSecret returns coord.Topology.PageSecret. It never waits, and may be nil.
	PageSecret func() string
}

// Transactions runs transactions, and the operations that must respect the locks of transactions.
type Transactions interface {
	// StartRead starts to read a key. The response is coord.ErrKeyNotFound if the key is absent.
	StartRead(context.Context, coord.Meter, coord.ReadRequest, coord.Waiter)
	// StartUpdate starts a conditional operation. The response arrives once the change is committed,
	// or once the value that did not permit a change is committed.
	StartUpdate(ctx context.Context, m coord.Meter, req coord.UpdateRequest, callback func(coord.UpdateResult, error))
	Transact(context.Context, coord.Meter, coord.TransactionRequest) (coord.TransactionResult, error)
}

// Tenants is the coordinator's cache of tenant records, from which the rate limiter learns each tenant's limits.
type Tenants interface {
	// KnownTenant returns a cached tenant, unless a change may have been missed. KnownTenant never waits.
	KnownTenant(id string) (t coord.Tenant, known bool)
	// Cached loads a tenant into the cache, unless the cached copy is fresh.
	Cached(ctx context.Context, id string, minEpoch uint64) (*coord.Tenant, error)
	// Tenant reads from the metadata store, and returns a cached copy only while the store does not respond.
	Tenant(ctx context.Context, id string) (coord.Tenant, error)
}

// TenantRecords is the coordinator's copy of the records of all tenants, which stays current without any request.
type TenantRecords interface {
	// Observe passes every later change of a record to observer, in order, until stop is called. The record before is
	// zero for a new id. The observer must not call TenantRecords.
	Observe(observer func(before, after coord.TenantRecord)) (stop func())
	// KnownRecord returns the record of a tenant id, or the zero record, without I/O.
	KnownRecord(id string) coord.TenantRecord
	// Audited reports whether the known record of a tenant has Audit set. Audited never waits.
	Audited(id string) bool
}

// TimeMs returns the time that responses offer to clients for their stamps (see coord.Stamp), or 0 for none.
func (g *Gate) TimeMs() int64 {
	if e := g.engine(); e != nil && e.StampTime != nil {
		return int64(e.StampTime())
	}
	return 0
}

// TermFormat returns how the cluster compares values now.
func (g *Gate) TermFormat() coord.TermFormat {
	if e := g.engine(); e != nil && e.TermFormat != nil {
		return e.TermFormat()
	}
	return coord.NewestTermFormat
}

// indexes returns the definitions of the secondary indexes.
func (g *Gate) indexes() []coord.Index {
	if e := g.engine(); e != nil && e.Indexes != nil {
		return e.Indexes()
	}
	return nil
}
