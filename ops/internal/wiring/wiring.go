// Package wiring fills entry.Engine and admin.Engine, through which the API handlers call an engine.Coordinator.
//
// The command "go test ./ops/test/protocols/parity ./ops/test/clients/goclient" tests this package.
package wiring

import (
	"context"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/admin"
)

// Gate returns the parts of e that execute the requests of applications.
func Gate(e *engine.Coordinator) *entry.Engine {
	return &entry.Engine{
		StartWrite: e.Writes.StartWrite, Transactions: transactions{e}, Tenants: e.Tenants,
		Keys: e.Keys, Watch: e.Watches.Watch, StoredSizes: e.Cluster.StoredSizes, Now: e.Cluster.Clock.Wall,
		StampTime: e.StampTime, Follow: e.HotKeys.Follow, Group: e.Cluster.Group,
		Conflict: e.HotKeys.Conflict, Hot: e.HotKeys.Hot, Topology: e.KnownTopology,
		Records:       e.Cluster.Catalog(),
		Query:         e.Queries.Query,
		ReadsTogether: e.ReadsTogether, Indexes: e.Indexes.Known, TermFormat: e.Indexes.Format,
		WatchTenants:  e.Watches.WatchTenants,
		PageSecret:    e.PageSecret,
		ConfirmTokens: e.Tenants.ConfirmTokens, Dormant: e.Cluster.Dormant,
	}
}

// transactions implements entry.Transactions with the engine's door for each kind of request.
type transactions struct{ engine *engine.Coordinator }

func (t transactions) StartRead(ctx context.Context, m coord.Meter, req coord.ReadRequest, w coord.Waiter) {
	t.engine.Locks.StartRead(ctx, m, req, w)
}

func (t transactions) Transact(
	ctx context.Context, m coord.Meter, req coord.TransactionRequest,
) (coord.TransactionResult, error) {
	return t.engine.Transactions.Transact(ctx, m, req)
}

func (t transactions) StartUpdate(
	ctx context.Context, m coord.Meter, req coord.UpdateRequest, callback func(coord.UpdateResult, error),
) {
	t.engine.Writes.StartUpdate(ctx, m, req, callback)
}

// Admin returns the parts of e that execute administrative requests. Updates of keys go through the argument gate,
// the result of Gate, so that any faults injected there affect administrators as well as applications.
func Admin(e *engine.Coordinator, gate *entry.Engine) *admin.Engine {
	return &admin.Engine{
		Tenants: e.Tenants, Members: e.Members, Migrations: e.Members,
		Cluster: e.Cluster, Status: e, Backups: e.Backups, Indexes: e.Indexes, EnforceUnique: e.Unique.Enforce,
		Reads: e.Locks, StartUpdate: gate.Transactions.StartUpdate, Transact: gate.Transactions.Transact,
		Explain: e.KV.Explain, Repair: e.Repairs.Repair, Compact: e.Erasure.Compact,
		SwitchIdempotency: e.Idempotency.Switch, Revocations: e.Cluster.Revocations(),
	}
}
