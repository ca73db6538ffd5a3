package engine

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/horizon"
	"github.com/pairdb/coordinator/coord/internal/ownership"
	"github.com/pairdb/coordinator/coord/internal/receipt"
	"github.com/pairdb/coordinator/coord/internal/storename"
)

// Options configures a Coordinator. Fields without a default are required.
type Options struct {
	// Identity is what Metadata issued to this process. The Coordinator renews the identity, and Close releases it.
	// With a zero Identity, the Coordinator uses a provisional identity until Metadata grants NodeID.
	Identity coord.Identity
	// NodeID is the configured node id. The value coord.AutoNodeID also permits a new id if another process has taken
	// the current id. The default is the id of Identity.
	NodeID   string
	Metadata coord.Metadata
	// RemoteStore is set if Metadata is a server, without which other coordinators may be running.
	RemoteStore bool
	// Tokens is set if requests need access tokens. The coordinator then keeps its lease on the revocations, and uses
	// no tenant before it knows the revocations that precede the tenant.
	Tokens bool
	// Responses keeps copies of finished idempotency records, and may be nil. With it, the records on the storage nodes
	// count towards no quota.
	Responses coord.Responses
	// Idempotency keeps the idempotency records until coord.Topology.NodesDecide, and is then closed, before the first
	// use of Responses. The default is the store on the storage nodes, Coordinator.Records.
	Idempotency coord.Idempotency
	IdempotencyPlaces
	// FormerRecords is nil unless Metadata is Postgres.
	FormerRecords coord.FormerRecords
	// Hints records where replicas have missed writes. Without Hints, only reads and anti-entropy repair replicas.
	Hints coord.BacklogStore
	// Connect opens a storage node without waiting for a response. The Coordinator closes the replica.
	Connect func(coord.StorageNode) (coord.Replica, error)
	Discovery

	// Zone is this process's availability zone, whose healthy replicas are asked first. An empty Zone prefers none.
	Zone string

	Announcement
	// Supports is the range of cluster versions that this process serves. The default is coord.SupportedVersions.
	Supports coord.ClusterVersions

	DefaultLevel coord.Level   // The default is Quorum.
	WriteTimeout time.Duration // WriteTimeout bounds how long a write waits for replicas. The default is 5 s.
	ReadTimeout  time.Duration // ReadTimeout bounds how long a read waits for replicas. The default is 3 s.
	// AwaitRepair makes a read wait until all stale replicas found are repaired,
	// not only until a majority is up to date.
	AwaitRepair bool
	// ServeWhenIsolated lets a coordinator that reaches neither the metadata store nor a majority of the nodes serve
	// the level One, with the tenants, revocations and indexes that it knows.
	ServeWhenIsolated bool
	// MaxClockOffset is how far ahead of the wall clock a version may be. A higher offset indicates a broken clock.
	// The default is coord.DefaultMaxClockOffset.
	MaxClockOffset time.Duration

	// CopyRate limits the bytes per second that topology changes, repairs and exports read. The default is 64 MiB.
	CopyRate int64
	// CleanupDelay is how long a node normally keeps the ranges that a topology change took away. The default is 1 min.
	CleanupDelay time.Duration

	// RepairInterval is the approximate duration of one round of the continuous anti-entropy. The default is 1 min.
	RepairInterval time.Duration
	// IdempotencyTTL is how long records and receipts are kept. The default is coord.DefaultIdempotencyTTL.
	IdempotencyTTL time.Duration
	// TombstoneGrace is how long all replicas must have held a tombstone before garbage collection. The default exceeds
	// the minimum, LeastTombstoneGrace, by 1/24 and at most an hour, so that daily backups can be incremental.
	TombstoneGrace time.Duration
	// ErasureDeadline is how long a dead value may stay in a node's files. The default is coord.DefaultErasureDeadline.
	ErasureDeadline time.Duration

	HintLifetime    time.Duration // The default is coord.DefaultHintLifetime.
	ReplayInterval  time.Duration // ReplayInterval is the time between checks for hint backlogs. The default is 1 s.
	TenantTTL       time.Duration // TenantTTL is how long a tenant is cached. The default is 5 min.
	TenantCacheSize int           // TenantCacheSize is how many tenants are cached. The default is 10,000.
	// TopologyInterval is the time between checks of the registered nodes. The default is 30 s.
	TopologyInterval time.Duration

	// CheckInvariants adds the checks that cost too much outside of tests. The cheap ones always run.
	CheckInvariants bool
	// AlwaysLock makes transactions take locks even if they could commit in one round. It serves the tests of locks.
	AlwaysLock bool
	// GapRun is the number of dead names in a row from which listings skip them (default 8). Tests with few keys set 1.
	GapRun int

	Wall   func() time.Time // The default is time.Now.
	Events coord.Events
}

// IdempotencyPlaces lets a Coordinator compare the configured idempotency stores with those that the topology names.
type IdempotencyPlaces struct {
	// IdempotencyPlace says where Idempotency is (see coord.StoreName). PreviousIdempotency and PreviousPlace are the
	// store that the cluster is leaving, if PreviousPlace is set. The place coord.ClusterStore needs no store.
	IdempotencyPlace    string
	PreviousIdempotency coord.Idempotency
	PreviousPlace       string
}

// Discovery lets a Coordinator find the storage nodes without the metadata store.
type Discovery struct {
	// Seeds are the configured storage nodes, and LastTopology is the last topology that KeepTopology has received, or
	// zero. If Metadata does not respond, New asks the nodes of both for the catalog.
	Seeds        []coord.StorageNode
	LastTopology coord.Topology
	// Embedded are the storage nodes that only this process can reach.
	Embedded []coord.StorageNode
	// KeepTopology is called with each new topology in use, in order and never concurrently. KeepTopology may be nil.
	KeepTopology func(coord.Topology)
}

// Announcement describes this process to the other coordinators.
type Announcement struct {
	Version     string
	GRPCAddress string
	OpsAddress  string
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
	o.ErasureDeadline = cmp.Or(o.ErasureDeadline, coord.DefaultErasureDeadline)
	o.IdempotencyTTL = cmp.Or(o.IdempotencyTTL, coord.DefaultIdempotencyTTL)
	o.TenantTTL = cmp.Or(o.TenantTTL, 5*time.Minute)
	o.TenantCacheSize = cmp.Or(o.TenantCacheSize, coord.DefaultTenantCacheSize)
	o.TopologyInterval = cmp.Or(o.TopologyInterval, 30*time.Second)
}

// LeastTombstoneGrace returns how long tombstones must be kept: as long as a delayed write could bring back
// a deleted value.
func (o *Options) LeastTombstoneGrace() time.Duration {
	return max(o.HintLifetime, o.IdempotencyTTL) + o.WriteTimeout + coord.MessageLifetime
}

// checkStamps returns an error if tombstones are dropped while a retry with a stamp could bring back the deleted value.
// Such a configuration is older than stamps, and so still starts, but without them.
func (o *Options) checkStamps() error {
	if least := 2*coord.StampLife + o.WriteTimeout + coord.MessageLifetime; o.TombstoneGrace < least {
		return fmt.Errorf("%w: a stamp needs a tombstone_grace of at least %v, and this coordinator has %v",
			coord.ErrInvalidRequest, least, o.TombstoneGrace)
	}
	return nil
}

// stores returns the configured idempotency stores, given the store on the storage nodes.
func (o *Options) stores(onNodes *receipt.Store, stamps *horizon.Collector) storename.Options {
	at := func(store coord.Idempotency, place string) *storename.Store {
		if store == nil {
			store = onNodes
			place = coord.ClusterStore
		}
		return storename.NewStore(store, place)
	}
	stores := storename.Options{
		Store: at(o.Idempotency, o.IdempotencyPlace), Overlap: o.IdempotencyTTL + o.WriteTimeout,
		Nodes: onNodes, AdmitStamp: stamps.Admit, Prepare: onNodes.Prepare, Former: o.FormerRecords,
	}
	if o.PreviousPlace != "" {
		stores.Previous = at(o.PreviousIdempotency, o.PreviousPlace)
	}
	return stores
}

func (o *Options) checker() *ownership.Checker {
	blocks := slices.Concat(o.Seeds, o.Embedded)
	return &ownership.Checker{
		Store: o.Metadata, Connect: o.Connect, Blocks: blocks, NodeID: func() string { return "" },
		Supports: cmp.Or(o.Supports, coord.SupportedVersions()),
	}
}

func (o *Options) complete() error {
	var missing []error
	o.NodeID = cmp.Or(o.NodeID, o.Identity.Writer.ID)
	if o.NodeID == "" {
		missing = append(missing, errors.New("no Identity or NodeID"))
	}
	if o.Metadata == nil {
		missing = append(missing, errors.New("no Metadata"))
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
