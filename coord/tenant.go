package coord

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// TenantLimits limits the load of one tenant on one coordinator, and what the
// tenant stores. A field of 0
// takes the value from the coordinator's configuration, and NoLimit means that
// there is no limit.
type TenantLimits struct {
	OperationsPerSecond int64
	BytesPerSecond      int64 // of values, written and read
	Concurrency         int64 // operations in progress
	StoredBytes         int64 // of keys and values, in all of the cluster
}

// DefaultTenantCacheSize is how many tenants a coordinator keeps in memory by default.
const DefaultTenantCacheSize = 10_000

// NoLimit removes a limit of TenantLimits.
const NoLimit = -1

// Or returns l, with each field that is 0 taken from fallback.
func (l TenantLimits) Or(fallback TenantLimits) TenantLimits {
	or := func(a, b int64) int64 {
		if a == 0 {
			return b
		}
		return a
	}
	return TenantLimits{
		OperationsPerSecond: or(l.OperationsPerSecond, fallback.OperationsPerSecond),
		BytesPerSecond:      or(l.BytesPerSecond, fallback.BytesPerSecond),
		Concurrency:         or(l.Concurrency, fallback.Concurrency),
		StoredBytes:         or(l.StoredBytes, fallback.StoredBytes),
	}
}

// LimitsChange contains new limits of a tenant. A nil field does not change.
type LimitsChange struct {
	OperationsPerSecond, BytesPerSecond, Concurrency, StoredBytes *int64
}

// StoredSizes is how much tenants store.
type StoredSizes struct {
	// Bytes are the sizes of the keys and values of each tenant, counted once
	// whatever the replication factor, without tombstones, expired values and leases.
	Bytes []int64
	// Above is set while nodes hold keys that they do not own, because of a topology
	// change. The sizes may then be too great.
	Above bool
}

// Tenant is a tenant, as metadata stores it.
type Tenant struct {
	ID                string
	ReplicationFactor int
	CreatedAt         time.Time // in whole seconds
	UpdatedAt         time.Time // in whole seconds; every change of the limits raises it
	Limits            TenantLimits
	// Keyspace is the tenant's keyspace: the name under which storage nodes keep
	// its keys. It equals ID unless a tenant with the same id was deleted
	// before. A new keyspace hides the keys that are still being removed.
	Keyspace string
	// Since is the epoch at which the tenant got its current replication
	// factor.
	Since uint64
	// AsOf is the epoch of the topology when the tenant was read.
	AsOf uint64
	// Unrecorded marks the stand-in for a keyspace that has neither a tenant nor a recorded
	// deletion. Its replication factor is a guess, so none of its keys may be dropped.
	Unrecorded bool
}

// CheckEpoch returns ErrMigrationConflict if the tenant was read at another
// epoch than the given one. An epoch of 0 is not checked.
func (t *Tenant) CheckEpoch(epoch uint64) error {
	if epoch == 0 || t.AsOf == epoch {
		return nil
	}
	return fmt.Errorf("%w: the decision about tenant %q was made at epoch %d, but the epoch is now %d", ErrMigrationConflict, t.ID, epoch, t.AsOf)
}

// The keyspace of the first tenant with an id is that id. For later tenants
// with the same id, it is followed by keyspaceMark, which no id contains, and the
// number of tenants that were deleted before.
const keyspaceMark = "\x01"

// MaxKeyspaceBytes is the maximum number of bytes by which a keyspace is longer
// than the tenant's id.
const MaxKeyspaceBytes = len(keyspaceMark) + 20

// TenantKeyspace returns the keyspace of a tenant. Generation is the number of
// tenants with the same id that were deleted before.
func TenantKeyspace(id string, generation uint64) string {
	if generation == 0 {
		return id
	}
	return id + keyspaceMark + strconv.FormatUint(generation, 10)
}

// TenantOfKeyspace returns the id of the tenant that a keyspace belongs to, or
// belonged to.
func TenantOfKeyspace(keyspace string) string {
	id, _, _ := strings.Cut(keyspace, keyspaceMark)
	return id
}

// generationOfKeyspace is the inverse of TenantKeyspace.
func generationOfKeyspace(keyspace string) uint64 {
	_, text, _ := strings.Cut(keyspace, keyspaceMark)
	generation, _ := strconv.ParseUint(text, 10, 64) // 0 if there is none
	return generation
}

// MaxReplicationFactor is the highest replication factor of a tenant.
const MaxReplicationFactor = 10

// The maximum sizes, in bytes, that any part of the program accepts. A
// configuration may only lower them.
const (
	MaxTenantBytes = 256      // a tenant's id
	MaxKeyBytes    = 1 << 10  // a key, before it is escaped (see keyname.MaxBytes)
	MaxValueBytes  = 10 << 20 // a value

	// MaxIDBytes bounds every other name: the ids of coordinators, storage nodes
	// and migrations, and idempotency keys.
	MaxIDBytes = 256
)
