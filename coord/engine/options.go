package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Options configures a Coordinator. Fields without a default are required.
type Options struct {
	// Identity is the identity of this process, as returned by Metadata. New
	// passes its ownership to the Coordinator, which renews it if necessary
	// and releases it in Close.
	Identity coord.Identity
	// AutoNodeID permits another node id if another process has taken this one.
	AutoNodeID  bool
	Metadata    coord.Metadata
	Idempotency coord.Idempotency
	// Hints stores the versions that replicas have missed. Without it,
	// replicas catch up only by reads and comparisons.
	Hints coord.Hints
	// Migrate receives the cluster version in the background: at the start, and when it has
	// risen. It is for stores that do not hold the topology, and may be nil.
	Migrate func(context.Context, coord.ClusterVersion) error
	// Connect opens a storage node without waiting for its response. The
	// Coordinator closes the replica.
	Connect func(coord.StorageNode) (coord.Replica, error)

	// Zone is where this process runs. Healthy replicas in the same zone are
	// asked first. Empty: all replicas are equally near.
	Zone string

	// Version, GRPCAddress and OpsAddress describe this process to others.
	Version     string
	GRPCAddress string
	OpsAddress  string
	// Supports are the cluster versions of this process. Default coord.SupportedVersions.
	Supports coord.ClusterVersions

	DefaultLevel coord.Level   // default Quorum
	WriteTimeout time.Duration // for the replica phase of a write; default 5 s
	ReadTimeout  time.Duration // for the replica phase of a read; default 3 s
	// AwaitRepair makes a read wait until all stale replicas that it found are
	// repaired. Without it, a read waits only until a majority holds its
	// version.
	AwaitRepair bool
	// MaxClockOffset is how far ahead of the wall clock a version may be. A
	// higher offset is treated as the sign of a broken clock. Default
	// coord.DefaultMaxClockOffset.
	MaxClockOffset time.Duration

	// CopyRate limits how many bytes per second topology changes, repairs and
	// exports read. Default 64 MiB. CleanupDelay is how long nodes keep ranges
	// that they no longer own after a change, unless they need them removed
	// earlier. Default 1 min.
	CopyRate     int64
	CleanupDelay time.Duration

	// RepairInterval is the approximate time for one comparison of all
	// replicas. Comparisons run continuously. Default 1 min.
	RepairInterval time.Duration
	// IdempotencyTTL is the time for which the Idempotency store keeps a
	// record. Default coord.DefaultIdempotencyTTL.
	IdempotencyTTL time.Duration
	// TombstoneGrace is how long all replicas must have held a tombstone
	// before it is collected. The minimum is the higher of HintLifetime and
	// IdempotencyTTL, plus WriteTimeout and MessageLifetime. The default adds
	// 1/24 of that, at most an hour, so that daily backups can be incremental.
	TombstoneGrace time.Duration

	HintLifetime     time.Duration // default DefaultHintLifetime
	ReplayInterval   time.Duration // between checks for nodes with a hint backlog; default 1 s
	TenantTTL        time.Duration // how long a tenant is cached; default 5 min
	TenantCacheSize  int           // number of tenants; default 10,000
	TopologyInterval time.Duration // between checks of the registered nodes; default 30 s

	Wall   func() time.Time // default time.Now
	Events coord.Events
}

// SetDefaults replaces each zero setting by the default, except for TombstoneGrace and Wall. New calls SetDefaults.
func (o *Options) SetDefaults() {
	o.Supports = cmp.Or(o.Supports, coord.SupportedVersions())
	o.DefaultLevel = cmp.Or(o.DefaultLevel, coord.Quorum)
	o.WriteTimeout = cmp.Or(o.WriteTimeout, 5*time.Second)
	o.ReadTimeout = cmp.Or(o.ReadTimeout, 3*time.Second)
	o.MaxClockOffset = cmp.Or(o.MaxClockOffset, coord.DefaultMaxClockOffset)
	o.ReplayInterval = cmp.Or(o.ReplayInterval, time.Second)
	o.HintLifetime = cmp.Or(o.HintLifetime, coord.DefaultHintLifetime)
	o.CopyRate = cmp.Or(o.CopyRate, 64<<20)
	o.CleanupDelay = cmp.Or(o.CleanupDelay, time.Minute)
	o.RepairInterval = cmp.Or(o.RepairInterval, time.Minute)
	o.IdempotencyTTL = cmp.Or(o.IdempotencyTTL, coord.DefaultIdempotencyTTL)
	o.TenantTTL = cmp.Or(o.TenantTTL, 5*time.Minute)
	o.TenantCacheSize = cmp.Or(o.TenantCacheSize, coord.DefaultTenantCacheSize)
	o.TopologyInterval = cmp.Or(o.TopologyInterval, 30*time.Second)
}

// LeastTombstoneGrace returns how long tombstones must be kept: as long as a delayed write could bring back a deleted value.
func (o *Options) LeastTombstoneGrace() time.Duration {
	return max(o.HintLifetime, o.IdempotencyTTL) + o.WriteTimeout + coord.MessageLifetime
}

func (o *Options) complete() error {
	var missing []error
	if o.Identity.Writer.ID == "" {
		missing = append(missing, errors.New("no Identity"))
	}
	if o.Metadata == nil {
		missing = append(missing, errors.New("no Metadata"))
	}
	if o.Idempotency == nil {
		missing = append(missing, errors.New("no Idempotency"))
	}
	if o.Connect == nil {
		missing = append(missing, errors.New("no Connect"))
	}
	o.SetDefaults()
	least := o.LeastTombstoneGrace()
	o.TombstoneGrace = cmp.Or(o.TombstoneGrace, least+min(least/24, time.Hour))
	if o.TombstoneGrace < least {
		missing = append(missing, fmt.Errorf("TombstoneGrace is %v, want at least %v", o.TombstoneGrace, least))
	}
	if o.Wall == nil {
		o.Wall = time.Now
	}
	return errors.Join(missing...)
}
