package entry

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Engine executes requests that a Gate has checked and admitted. Its errors
// wrap the sentinel errors of package coord; Write fails with a *coord.WriteError.
type Engine interface {
	// Read fails with coord.ErrKeyNotFound if the key is absent.
	Read(context.Context, coord.ReadRequest) (coord.ReadResult, error)
	// StartWrite and StartRead return at once. They pass the response to the
	// waiter exactly once, by the request's deadline at the latest.
	StartWrite(context.Context, coord.WriteRequest, coord.Waiter)
	StartRead(context.Context, coord.ReadRequest, coord.Waiter)
	// Update executes a conditional operation. It returns once the change, or the
	// value that did not permit one, is committed. Every error is a *coord.WriteError.
	Update(context.Context, coord.UpdateRequest) (coord.UpdateResult, error)
	// StartUpdate returns at once. It passes the response to callback exactly once, by the
	// request's deadline at the latest.
	StartUpdate(ctx context.Context, req coord.UpdateRequest, callback func(coord.UpdateResult, error))
	// Transact runs a transaction. Every error is a *coord.WriteError.
	Transact(context.Context, coord.TransactionRequest) (coord.TransactionResult, error)
	// LockOf returns the lock of a key, or nil.
	LockOf(ctx context.Context, tenant, key string) (*coord.LockStatus, error)
	// Keys returns a page of a tenant's keys.
	Keys(context.Context, coord.KeysRequest) (coord.KeysPage, error)
	// Watch passes changed keys to send until ctx ends.
	Watch(ctx context.Context, req coord.WatchRequest, send func(coord.WatchUpdate) error) error
	// Explain returns what an operation on a key would do, without doing it.
	Explain(ctx context.Context, tenant, key string, level coord.Level) (coord.Explanation, error)

	CreateTenant(ctx context.Context, id string, replicationFactor int) (coord.Tenant, error)
	// Tenant reads from the metadata store. It uses a cached copy only while the
	// store does not respond.
	Tenant(ctx context.Context, id string) (coord.Tenant, error)
	// Tenants returns at most limit tenants with ids greater than after, ordered by id.
	Tenants(ctx context.Context, after string, limit int) ([]coord.Tenant, error)
	// SetReplicationFactor returns the tenant as it was before the change, and
	// the migration that it started. The migration has no id if none is needed.
	SetReplicationFactor(ctx context.Context, id string, replicationFactor int) (coord.Tenant, coord.Migration, error)
	DeleteTenant(ctx context.Context, id string) error
	SetTenantLimits(ctx context.Context, id string, change coord.LimitsChange) (coord.Tenant, error)
	// StoredSizes asks the storage nodes how much tenants store.
	StoredSizes(ctx context.Context, tenants []coord.Tenant) (coord.StoredSizes, error)
	// Cached loads a tenant into the cache, unless the cached copy is fresh.
	Cached(ctx context.Context, id string, minEpoch uint64) (*coord.Tenant, error)
	// KnownTenant returns a tenant if it is cached. It never waits.
	KnownTenant(id string) (t coord.Tenant, known bool)

	// AddNode asks the node for its UUID and starts to make it a member. The
	// migration has no id if none is needed.
	AddNode(context.Context, coord.StorageNode) (coord.Migration, error)
	RemoveNode(ctx context.Context, id string, how coord.Removal) (coord.Migration, error)
	// AcceptOlder gives nodes with an older copy of their disk their vote back,
	// and returns those that had none.
	AcceptOlder(ctx context.Context, ids []string) ([]string, error)
	// AcceptLostDisks lets the waiting rebuild of a node use the replicas that are left.
	AcceptLostDisks(ctx context.Context, id string) (coord.Migration, error)
	// Recover fills an empty or older metadata store from storage nodes.
	Recover(ctx context.Context, nodes []coord.StorageNode, plan bool) (coord.Recovery, error)
	// Nodes returns the registered nodes, ordered by id.
	Nodes(context.Context) ([]coord.NodeState, error)
	// ApplyZones starts to spread replicas over the recorded zones. The migration has no
	// id if none is needed.
	ApplyZones(context.Context) (coord.Migration, error)
	// Plan returns what a change of the members or zones would move.
	Plan(context.Context, coord.PlanRequest) (coord.Plan, error)
	Migration(ctx context.Context, id string) (coord.MigrationState, error)
	Migrations(context.Context) ([]coord.MigrationState, error)
	CancelMigration(ctx context.Context, id string) error

	// Repair compares replicas, repairs what differs, and reports its progress.
	Repair(ctx context.Context, req coord.RepairRequest, progress func(coord.RepairProgress)) error
	// BeginBackup takes the mark for the next backup, and checks the mark of the previous one,
	// which may be nil.
	BeginBackup(ctx context.Context, previous *coord.BackupMark) (coord.BackupStart, error)
	// RecordBackup records a verified backup of a cluster, which began age ago.
	RecordBackup(ctx context.Context, cluster string, age time.Duration) error
	// Export passes all versions of a tenant to send, page by page.
	Export(ctx context.Context, req coord.ExportRequest, send func(coord.ExportPage) error) error
	// Import writes versions to a quorum of their replicas. A replica keeps the
	// version that it has if that one is greater.
	Import(ctx context.Context, tenant string, versions []coord.KeyVersion) (coord.ImportResult, error)
	// Now returns the time by which keys expire. It never waits.
	Now() time.Time
	Status(context.Context) coord.Status
	// Coordinators returns the running coordinators, ordered by node id.
	Coordinators(context.Context) ([]coord.RunningCoordinator, error)
	// Upgrade returns the cluster version, and the build of every process.
	Upgrade(context.Context) (coord.Upgrade, error)
	// FinishUpgrade raises the cluster version, and reports whether it was lower.
	FinishUpgrade(context.Context) (u coord.Upgrade, raised bool, err error)
}
