// Package wiring passes the parts of the engine to the roles that the gate and the administrative API declare.
//
// The command "go test ./ops/test/protocols ./ops/test/integration" tests this package.
package wiring

import (
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/admin"
)

// Gate returns the parts of e that execute the requests of applications.
func Gate(e *engine.Coordinator) *entry.Engine {
	return &entry.Engine{
		StartWrite: e.KV.StartWrite, Transactions: e.Transactions, Tenants: e.Tenants, Keys: e.Keys,
		Watch: e.Watches.Watch, StoredSizes: e.Cluster.StoredSizes, Now: e.Cluster.Clock.Wall,
	}
}

// Admin returns the parts of e that execute administrative requests. Updates take the same path as the
// updates of the gate, whose engine may inject faults.
func Admin(e *engine.Coordinator, gate *entry.Engine) *admin.Engine {
	return &admin.Engine{
		Tenants: e.Tenants, Members: e.Members, Migrations: e.Members, Cluster: e.Cluster, Status: e, Backups: e.Backups,
		Reads: e.Transactions, StartUpdate: gate.Transactions.StartUpdate, Explain: e.KV.Explain, Repair: e.Repairs.Repair,
	}
}
