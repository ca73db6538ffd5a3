package catalog

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
)

// Options configures a Catalog.
type Options struct {
	Store coord.Metadata
	// Call passes a request to a storage node, which need not be a member.
	Call func(context.Context, coord.StorageNode, coord.CatalogRequest) (coord.CatalogResponse, error)
	// Interval is the longest time between two comparisons of the whole catalog.
	Interval time.Duration
	// Restored is called after the store was brought up to date.
	Restored func(coord.Recovery)
	// Supports are the cluster versions of this build. Outdated is called once if the cluster
	// turns out to have a newer one.
	Supports coord.ClusterVersions
	Outdated func(error)
	// Report receives the errors of background work.
	Report func(ctx context.Context, what string, err error)
}

// Catalog is a metadata store whose topology and tenants are checked against the storage
// nodes. Everything else passes through. It is safe for concurrent use.
type Catalog struct {
	coord.Metadata
	guard   *versionGuard // the same store
	options Options
	memory  memory

	wake         chan struct{} // capacity 1
	escalation   chan struct{} // capacity 1: held while a request compares the whole catalog
	restorations atomic.Uint64
	outage       atomic.Bool // the store did not respond to the last lease renewal
}

// New returns a Catalog. Loaded is the topology that was just read from the store.
func New(loaded coord.Topology, options Options) *Catalog {
	guard := &versionGuard{Metadata: options.Store, supports: options.Supports, outdated: options.Outdated}
	c := &Catalog{Metadata: guard, guard: guard, options: options, wake: make(chan struct{}, 1), escalation: make(chan struct{}, 1)}
	c.memory.seen = state{topology: loaded, tenants: map[string]coord.TenantRecord{}}
	c.memory.replicated = map[string]bool{}
	return c
}

// retryMin is the first pause after a comparison that did not reach a majority, and
// retryMax the longest.
const (
	retryMin = 100 * time.Millisecond
	retryMax = 2 * time.Second
)

// Run compares the whole catalog at once, after every reconnection to the store, and
// periodically, until ctx ends.
func (c *Catalog) Run(ctx context.Context) {
	retry := backoff.Backoff{First: retryMin, Limit: retryMax}
	for {
		err := c.compareAll(ctx)
		pause := c.options.Interval
		if err == nil {
			retry.Reset()
		} else {
			pause = min(retry.Next(), pause)
		}
		// Outages of nodes and of the store are reported where they are noticed first.
		if errors.Is(err, coord.ErrDiverged) || !errors.Is(err, coord.ErrNoQuorum) && !errors.Is(err, coord.ErrMetadataUnavailable) {
			c.options.Report(ctx, "compare the metadata store with the storage nodes", err)
		}
		if !backoff.Wait(ctx, pause, c.wake) {
			return
		}
	}
}

func (c *Catalog) compareAll(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()
	r, err := c.compare(ctx, everything, thorough)
	if err != nil {
		return err
	}
	return r.majority(&r.stored.topology, false)
}

// Compare makes Run compare the whole catalog now.
func (c *Catalog) Compare() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// AcquireLease implements coord.Metadata. Every coordinator calls it all the time, so it
// shows when the store is back, possibly as another server.
func (c *Catalog) AcquireLease(ctx context.Context, name, holder string, ttl time.Duration) (bool, error) {
	held, err := c.Metadata.AcquireLease(ctx, name, holder, ttl)
	if c.outage.Swap(err != nil) || err != nil {
		c.Notice(coord.MetadataEvent{Lost: true})
	}
	return held, err
}

// Notice makes the catalog ask the nodes before it uses what an event may have changed,
// because the store could lose the change before it is read.
func (c *Catalog) Notice(event coord.MetadataEvent) {
	if event.Lost {
		c.memory.distrust()
		c.Compare()
	}
	if event.Tenant != "" {
		c.memory.mu.Lock()
		defer c.memory.mu.Unlock()
		c.memory.replicated[event.Tenant] = false
	}
}

// Stats returns the result of the comparisons. It does no I/O.
func (c *Catalog) Stats() coord.CatalogStats {
	c.memory.mu.Lock()
	defer c.memory.mu.Unlock()
	return coord.CatalogStats{Restorations: c.restorations.Load(), Diverged: c.memory.diverged, Unrecorded: c.memory.unrecorded}
}

// memory is what this coordinator has seen in the store. It is one more copy of the catalog.
type memory struct {
	mu         sync.Mutex
	seen       state
	offered    coord.TopologyStamp // the last topology that was offered to the nodes
	replicated map[string]bool     // by id: whether the record in seen is the latest, and on a majority
	complete   bool                // seen has covered a majority's whole catalog
	diverged   error
	unrecorded []string
}

// recall returns a copy of the part of the memory that is in a scope.
func (m *memory) recall(s scope) state {
	m.mu.Lock()
	defer m.mu.Unlock()
	known := state{topology: m.seen.topology, tenants: map[string]coord.TenantRecord{}}
	if s.all {
		for _, r := range m.seen.tenants {
			known.learn(r)
		}
	} else {
		known.learn(m.seen.tenants[s.tenant])
	}
	return known
}

// note remembers a round that has found nothing newer than the store.
func (m *memory) note(r *round) {
	stamp, replicated := r.stored.topology.Stamp(), r.majority(&r.stored.topology, false) == nil
	m.mu.Lock()
	defer m.mu.Unlock()
	if seen := m.seen.topology.Stamp(); !seen.After(stamp) {
		m.seen.topology, m.offered = r.stored.topology, stamp
	}
	for id, record := range r.stored.tenants {
		if seen := m.seen.tenants[id]; !seen.After(record) {
			m.seen.tenants[id], m.replicated[id] = record, replicated || seen == record && m.replicated[id]
		}
	}
	if r.scope.all {
		m.complete, m.unrecorded = m.complete || replicated, r.unrecorded()
	}
	m.diverged = nil
}

// distrust forgets that the nodes have agreed with the memory.
func (m *memory) distrust() {
	m.mu.Lock()
	defer m.mu.Unlock()
	clear(m.replicated)
	m.complete = false
}

func (m *memory) diverge(err error) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.diverged = err
	return err
}
