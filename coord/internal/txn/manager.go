package txn

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/internal/receipt"
	"github.com/pairdb/coordinator/coord/workers"
)

// Store runs operations on replicas, and does not wait for locks. *kv.Executor implements Store.
type Store interface {
	Read(context.Context, coord.Meter, coord.ReadRequest, protocol.ReadOptions) (coord.ReadResult, error)
	StartRead(context.Context, coord.Meter, coord.ReadRequest, protocol.ReadOptions, coord.Waiter)
	// Update and StartUpdate run the operations on one key in the order of their calls.
	Update(context.Context, coord.Meter, coord.UpdateRequest) (coord.UpdateResult, error)
	StartUpdate(context.Context, coord.Meter, coord.UpdateRequest, func(coord.UpdateResult, error))
	// Prepare starts a round for the update that will join the invitation.
	Prepare(coord.UpdateRequest)
	// RunRound commits a transaction in one multi-key round, or says why not.
	RunRound(
		ctx context.Context, meterOf func(key string) coord.Meter, tenant string, keys []coord.RoundKey,
		options protocol.RoundOptions,
		decide func([]coord.State, time.Time, coord.Ballot) (changes map[string]coord.Mutation, addsData bool),
	) (protocol.MultiKeyResult, error)
	// Recoveries counts the recoveries of multi-key promises.
	Recoveries() (succeeded, failed uint64)
	Inspect(ctx context.Context, tenant, key string) ([]coord.Copy, error)
	// Trips returns the usual round trips to the replicas of a key.
	Trips(tenant, key string) protocol.Trips
	// Reachable reports whether a quorum of a key's replicas is expected to respond.
	Reachable(tenant, key string) bool
	// Home returns the keys of a tenant that lie in the coordinator's own group.
	Home(tenant string) (cluster.Home, cluster.HomeState)
}

// Options configures a Manager. All fields are required, except for NewSpanReader if it meets no ranges.
type Options struct {
	// AdmitStamp rejects a stamp that the cluster cannot honour.
	AdmitStamp func(coord.Stamp) error

	// The following fields mean the same as in engine.Options.
	DefaultLevel              coord.Level
	WriteTimeout, ReadTimeout time.Duration
	CheckInvariants           bool
	AlwaysLock                bool

	Receipts receipt.Lifetime // Receipts says how long the responses for idempotency keys are kept.

	NodeID func() string    // NodeID returns this coordinator's id, which names its transaction records.
	Wall   func() time.Time // Wall returns the time by the cluster's clock.
	// ClusterVersion returns the version of the cluster, as far as this coordinator knows.
	ClusterVersion func() coord.ClusterVersion
	// Permit is cluster.Tenants.AwaitPermit.
	Permit func(ctx context.Context, id string, level coord.Level, due time.Time) (cluster.Permit, error)
	// NewSpanReader returns the reader of one of a transaction's ranges, which are so many.
	NewSpanReader func(m coord.Meter, tenant string, access coord.RangeAccess, ranges int) coord.SpanReader
	// Placeholder is gc.Placeholders.Add.
	Placeholder func(tenant, key string)
	// Conflict is hotkey.Tracker.Conflict.
	Conflict func(tenant, key string, remote bool)
	// Report receives the result of background work. err is nil after a success.
	Report func(ctx context.Context, what string, err error)
}

// Manager runs the transactions of one coordinator, and the reads and conditional operations that may meet a lock.
// A Manager is safe for concurrent use.
type Manager struct {
	options Options
	store   Store
	queues  queues
	queued  atomic.Int64 // queued counts the members that wait in all queues.
	pools   pools
	pollers pollers
	readers sync.Pool    // readers holds *reader values.
	workers workers.Pool // workers run the batches and their cleanup.

	life context.Context // life is the context of background work, such as unlocking keys, and ends with Run.
	stop context.CancelFunc

	mu       sync.Mutex
	draining bool
	active   sync.WaitGroup // active counts the transactions that are running or still unlocking their keys.
	stats    coord.TransactionStats
}

// New returns a Manager.
func New(store Store, options Options) *Manager {
	m := &Manager{
		options: options,
		store:   store,
		queues:  queues{byKeyspace: map[string]*queue{}},
		pools:   pools{byTenant: map[string]*pool{}},
		pollers: pollers{
			byKey:    map[address]*poller{},
			ofTenant: map[string]int{},
			verdicts: map[coord.TransactionID]*verdict{},
		},
		readers: sync.Pool{New: func() any { return new(reader) }},
	}
	m.life, m.stop = context.WithCancel(context.Background())
	return m
}

// Run waits until ctx ends, and then ends the background work. Drain must have been called by then.
func (m *Manager) Run(ctx context.Context) {
	<-ctx.Done()

	// pollerFor checks m.life under the same lock, so no poller starts during the wait below.
	m.pollers.mu.Lock()
	m.stop()
	m.pollers.mu.Unlock()

	m.active.Wait()
	m.workers.Close()
	m.pollers.running.Wait()
}

// Drain rejects new transactions, and waits until the running transactions have unlocked all keys or ctx ends.
func (m *Manager) Drain(ctx context.Context) error {
	m.mu.Lock()
	m.draining = true
	m.mu.Unlock()

	idle := make(chan struct{})
	go func() {
		m.active.Wait()
		close(idle)
	}()
	select {
	case <-idle:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for transactions: %w", ctx.Err())
	}
}

// admit counts a new transaction as active.
func (m *Manager) admit() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.draining {
		return coord.ErrShuttingDown
	}
	m.active.Add(1)
	return nil
}

// Stats returns the totals since the start.
func (m *Manager) Stats() coord.TransactionStats {
	m.mu.Lock()
	defer m.mu.Unlock()
	stats := m.stats
	stats.Queued = m.queued.Load()
	stats.Recoveries, stats.FailedRecoveries = m.store.Recoveries()
	return stats
}

// trip returns the unit of all waits for other requests: the round trip of a call that waits for the disks of a key's
// replicas, as those of a lock and a commit do. It is capped, or very slow disks would leave no time after a wait.
func (m *Manager) trip(tenant, key string) time.Duration {
	trips := m.store.Trips(tenant, key)
	return max(trips.Read, min(trips.Durable, m.options.WriteTimeout/graceTrips))
}

// pollInterval returns the usual time between two reads of a key for which a request waits. A read needs no commit, so
// even with slow disks, the request learns soon that the key is free.
func (m *Manager) pollInterval(tenant, key string) time.Duration {
	trips := m.store.Trips(tenant, key)
	return max(trips.Read, min(trips.Durable/graceTrips, maxPause))
}

// count adds to a field of m.stats.
func (m *Manager) count(total *uint64, n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	*total += uint64(n)
}

// withTimeLimit returns ctx limited by the client's deadline, which may be zero, and by the coordinator's timeout.
// Only the timeout ends the context with the cause. Clients do not retry what looks like their own deadline.
func withTimeLimit(
	ctx context.Context, deadline time.Time, timeout time.Duration, cause error,
) (context.Context, context.CancelFunc) {
	if own := time.Now().Add(timeout); deadline.IsZero() || own.Before(deadline) {
		return context.WithDeadlineCause(ctx, own, cause)
	}
	return context.WithDeadline(ctx, deadline)
}
