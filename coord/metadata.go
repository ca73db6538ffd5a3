package coord

import (
	"context"
	"fmt"
	"time"
)

// Identity is a node id that only this process holds.
type Identity struct {
	Writer Writer
	// Lost is closed when this process may no longer hold the id, because
	// another process has or had it. The process must then acquire the id
	// again, with a new incarnation, or exit. Lost is nil if this cannot
	// happen.
	Lost <-chan struct{}
	// Release gives the id back. The operating system or the database also
	// does this when the process dies.
	Release func() error
}

// AutoNodeID makes AcquireIdentity take the lowest free id of the form
// coordinator-N, with N from 1. Processes that come and go then reuse a few
// names, which keeps vector clocks short.
const AutoNodeID = "auto"

// MetadataEvent reports that metadata may have changed.
type MetadataEvent struct {
	Tenant   string // id of a tenant that was created, changed or deleted
	Topology bool   // the nodes or the epoch have changed
	Lost     bool   // changes may have been missed, so anything may have changed
}

// Watcher is implemented by metadata stores that report changes, including
// those of the caller.
type Watcher interface {
	// Watch calls changed for every change within a second, one at a time,
	// until ctx ends. If the store does not respond, Watch retries, and reports
	// Lost once it is back.
	Watch(ctx context.Context, changed func(MetadataEvent))
}

// TopologyStep is a new topology, with the conditions and changes that belong
// to it.
type TopologyStep struct {
	Next Topology
	// LeastReplicas is the smallest replication factor that any tenant may
	// have before the step. No tenant with a smaller one can be created at the
	// same time. 0 means no condition.
	LeastReplicas int
	// MostReplicas is the highest replication factor that any tenant may
	// have. 0 means no condition.
	MostReplicas int
	// Resize gives a tenant another replication factor, unless it is nil. The
	// tenant's Since becomes Next.Epoch, and its UpdatedAt becomes the current
	// time. Nothing happens if the tenant was deleted, even if another one has
	// its id.
	Resize *Resize
}

// CheckReplicas returns ErrMigrationConflict if the smallest or the highest
// replication factor of all tenants breaks the step's conditions. Both are 0
// if there are no tenants.
func (s *TopologyStep) CheckReplicas(fewest, most int) error {
	switch {
	case most == 0:
	case fewest < s.LeastReplicas:
		return fmt.Errorf("%w: a tenant has replication factor %d, but the change requires %d or more",
			ErrMigrationConflict, fewest, s.LeastReplicas)
	case s.MostReplicas > 0 && most > s.MostReplicas:
		return fmt.Errorf("%w: a tenant has replication factor %d, but the change requires %d or less",
			ErrMigrationConflict, most, s.MostReplicas)
	}
	return nil
}

// Resize is a tenant's new replication factor.
type Resize struct {
	Tenant            string
	Keyspace          string // of that tenant; a later tenant with the same id is not resized
	ReplicationFactor int
}

// MaxCheckpoint is the maximum size of a checkpoint in bytes.
const MaxCheckpoint = 64 << 10

// Metadata stores what coordinators share: tenants, storage nodes, identities
// and leases. Methods are safe for concurrent use and return when their
// context ends. They wrap ErrMetadataUnavailable if the store did not respond.
type Metadata interface {
	TenantStore
	CatalogStore
	Checkpoints
	LeaseStore
	Registry
	Connection
}

// TenantStore keeps the tenants.
type TenantStore interface {
	// Tenant returns a tenant, or ErrTenantNotFound.
	Tenant(ctx context.Context, id string) (Tenant, error)
	// Tenants lists at most limit tenants whose ids are higher than after, in
	// byte order of their ids.
	Tenants(ctx context.Context, after string, limit int) ([]Tenant, error)
	// ReplicationFactors lists the distinct replication factors of all tenants
	// in ascending order.
	ReplicationFactors(ctx context.Context) ([]int, error)
	// CreateTenant creates a tenant, or returns ErrTenantExists. If epoch is
	// neither 0 nor the current epoch of the topology, the decision to create
	// the tenant is outdated, and the call fails with ErrMigrationConflict.
	CreateTenant(ctx context.Context, id string, replicationFactor int, epoch uint64) (Tenant, error)
	// SetTenantLimits changes a tenant's limits and returns the changed
	// tenant, or ErrTenantNotFound.
	SetTenantLimits(ctx context.Context, id string, change LimitsChange) (Tenant, error)
	// DeleteTenant deletes a tenant, or returns ErrTenantNotFound.
	// DeletedKeyspaces lists the tenant's keyspace from then on.
	DeleteTenant(ctx context.Context, id string) error
	// DeletedKeyspaces lists the keyspaces of deleted tenants whose keys have not
	// been removed yet. It returns at most limit of those higher than after,
	// in byte order.
	DeletedKeyspaces(ctx context.Context, after string, limit int) ([]string, error)
	// ForgetKeyspace removes a keyspace from that list, if it is there.
	ForgetKeyspace(ctx context.Context, keyspace string) error
}

// CatalogStore keeps the topology, and restores the catalog from the copies on storage nodes.
type CatalogStore interface {
	// Topology returns a consistent snapshot. It is the zero Topology before
	// the first SetTopology.
	Topology(ctx context.Context) (Topology, error)
	// NewerTopology returns the topology if its version is higher than the given
	// one. It is cheaper than Topology otherwise.
	NewerTopology(ctx context.Context, version uint64) (t Topology, newer bool, err error)
	// SetTopology takes a step in one transaction. It fails with
	// ErrMigrationConflict if the current version is not step.Next.Version -
	// 1, or if a condition of the step does not hold. If the store did not
	// respond, the step may have taken effect.
	SetTopology(ctx context.Context, step TopologyStep) error
	// TenantRecords lists at most limit records of tenants and deletions whose ids are not
	// below from, in byte order of their ids.
	TenantRecords(ctx context.Context, from string, limit int) ([]TenantRecord, error)
	// Restore applies a restoration in one transaction. It fails with ErrMigrationConflict if
	// the topology has another version than r.Replaces. DeletedKeyspaces lists the keyspaces
	// whose deletion was restored.
	Restore(ctx context.Context, r Restoration) error
}

// Checkpoints keeps small documents by name, such as the progress of background work.
type Checkpoints interface {
	// Checkpoint returns the data that was last saved under a name, or nil.
	Checkpoint(ctx context.Context, name string) ([]byte, error)
	// SaveCheckpoint replaces the data that is saved under a name. It accepts
	// up to MaxCheckpoint bytes; nil removes the checkpoint.
	SaveCheckpoint(ctx context.Context, name string, data []byte) error
}

// LeaseStore grants each named lease to one coordinator at a time.
type LeaseStore interface {
	// AcquireLease gives holder a lease that lasts for ttl by the store's
	// clock, unless someone else holds it. The holder renews it in the same
	// way. It reports whether holder has the lease now.
	AcquireLease(ctx context.Context, name, holder string, ttl time.Duration) (bool, error)
	// ReleaseLease ends the lease of holder, if it has one.
	ReleaseLease(ctx context.Context, name, holder string) error
}

// Registry assigns node ids to coordinators and lists the running coordinators.
type Registry interface {
	// AcquireIdentity takes nodeID for this process and increments its
	// incarnation, which starts at 1. If another running process holds the id,
	// it waits until ctx ends. It then fails with ErrNodeIDTaken and names the
	// holder. With AutoNodeID it takes a free id, which the Identity contains.
	AcquireIdentity(ctx context.Context, nodeID string) (Identity, error)
	// Announce records a running coordinator for ttl by the store's clock. It
	// replaces the record of an earlier incarnation with the same node id. A ttl
	// of 0 removes the record.
	Announce(ctx context.Context, self RunningCoordinator, ttl time.Duration) error
	// Coordinators lists the recorded coordinators, ordered by node id.
	Coordinators(ctx context.Context) ([]RunningCoordinator, error)
}

// Connection is an open connection to a store.
type Connection interface {
	// Ping checks whether the store responds.
	Ping(ctx context.Context) error
	Close() error
}
