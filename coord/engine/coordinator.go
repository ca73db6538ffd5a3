package engine

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// Coordinator is the engine of one coordinator process. All methods are safe
// for concurrent use.
type Coordinator struct {
	options     Options
	events      Events
	metadata    coord.Metadata
	idempotency coord.Idempotency
	issuer      *issuer
	tenants     tenantCache
	hedges      hedgeBudget
	queue       queue // of conditional operations
	alarms      alarms
	handoff     *handoff // nil without Options.Hints
	identity    identityKeeper
	view        atomic.Pointer[view]
	rings       rings       // operations that wait for a newer ring
	feeds       feeds       // of watches
	leads       atomic.Bool // this coordinator does the housekeeping
	migrations  migrations
	repairs     repairs
	collector   collector
	purger      purger
	disks       diskKeeper
	clocks      nodeClocks
	run         string     // identifies this process among those with the same node id
	reshaping   sync.Mutex // held while the view is replaced
	origin      time.Time  // the time of instant 0
	startedAt   time.Time

	pool    sync.Pool
	active  atomic.Int64 // operations that are not recycled yet
	closing atomic.Bool
	idle    chan struct{}
	retired chan struct{} // closed when no operation is in progress any more

	background sync.WaitGroup
	life       context.Context // of the background work
	stop       context.CancelFunc
}

// New loads the topology and connects to its nodes. It does not wait for the
// nodes to answer. It fails if the metadata store does not answer.
func New(ctx context.Context, options Options) (*Coordinator, error) {
	if err := options.complete(); err != nil {
		return nil, fmt.Errorf("coordinator options: %w", err)
	}
	c := &Coordinator{
		options:     options,
		events:      options.Events,
		metadata:    options.Metadata,
		idempotency: options.Idempotency,
		origin:      time.Now(),
		startedAt:   options.Wall(),
		pool:        sync.Pool{New: newOperation},
		idle:        make(chan struct{}, 1),
		retired:     make(chan struct{}),
		rings:       rings{wake: make(chan struct{}, 1)},
		run:         rand.Text(),
	}
	c.migrations.c, c.migrations.wake = c, make(chan struct{}, 1)
	c.repairs.c, c.collector.c, c.purger.c, c.disks.c = c, c, c, c
	c.identity = identityKeeper{c: c, held: options.Identity, failed: make(chan error, 1)}
	c.clocks.init()
	c.issuer = newIssuer(options.Identity.Writer, c.wall, options.MaxClockOffset)
	c.hedges.credit.Store(hedgeBurst)
	c.alarms.init(c.now)
	c.tenants.open(c.metadata, options.TenantTTL, options.TenantCacheSize, c.now, options.Events.TenantCache)
	c.view.Store(&view{ring: &ring.Ring{}})
	topology, err := c.metadata.Topology(ctx)
	if err != nil {
		return nil, fmt.Errorf("load topology: %w", err)
	}
	if err := c.reshape(topology); err != nil {
		return nil, err
	}
	running, stop := context.WithCancel(context.Background())
	c.life, c.stop = running, stop
	if options.Hints != nil {
		c.handoff = newHandoff(c, options.Hints)
		// The ledger is loaded before any request, so that an unread ledger is
		// never taken for an empty one.
		if err := c.handoff.refresh(ctx); err != nil {
			stop()
			return nil, errors.Join(err, c.view.Load().close())
		}
		c.background.Go(func() { c.handoff.run(running) })
	}
	c.background.Go(func() { c.watchTopology(running) })
	c.background.Go(func() { c.followRings(running) })
	c.background.Go(func() { c.watchDisks(running) })
	c.background.Go(func() { c.watchClock(running) })
	c.background.Go(func() { c.keepHouse(running) })
	c.background.Go(func() { c.identity.run(running) })
	c.background.Go(func() { c.introduce(running) })
	if watcher, ok := options.Metadata.(coord.Watcher); ok {
		c.background.Go(func() { watcher.Watch(running, func(change coord.MetadataEvent) { c.noteChange(running, change) }) })
	}
	return c, nil
}

// Close refuses new operations, waits until the operations in progress have
// ended or ctx ends, and closes the replicas. Operations end within their own
// timeouts.
func (c *Coordinator) Close(ctx context.Context) error {
	if c.closing.Swap(true) {
		return nil
	}
	var err error
	for c.active.Load() > 0 && err == nil {
		select {
		case <-c.idle:
		case <-ctx.Done():
			err = fmt.Errorf("%d operations were still in progress: %w", c.active.Load(), ctx.Err())
		}
	}
	// Operations may leave hints until they end, so the handoff stops after
	// them.
	c.stop()
	close(c.retired)
	c.background.Wait()
	return errors.Join(err, c.view.Load().close(), c.identity.release())
}

func (c *Coordinator) now() instant { return instant(time.Since(c.origin)) }

// instant is a time on the engine's monotonic clock, in nanoseconds since its
// start.
type instant int64

func (t instant) add(d time.Duration) instant { return t + instant(d) }

// never is later than every instant.
const never = instant(1<<63 - 1)

// begin counts a new operation, or returns ErrShuttingDown.
func (c *Coordinator) begin() error {
	c.active.Add(1)
	if c.closing.Load() {
		c.ended()
		return coord.ErrShuttingDown
	}
	return nil
}

func (c *Coordinator) ended() {
	if c.active.Add(-1) == 0 && c.closing.Load() {
		select {
		case c.idle <- struct{}{}:
		default:
		}
	}
}

func (c *Coordinator) noteFailure(operation string, err error) {
	if err == nil || c.events.QuorumFailure == nil {
		return
	}
	quorum := (*coord.QuorumError)(nil) // allocates, so only after a failure
	if errors.As(err, &quorum) {
		c.events.QuorumFailure(operation, quorum)
	}
}

func (c *Coordinator) noteRepair(tenant, key, node string) {
	if f := c.events.Repair; f != nil {
		f(tenant, key, node)
	}
}
