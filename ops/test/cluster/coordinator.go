package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/backends/sqlite"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
)

// Coordinator is the machine of a coordinator.
type Coordinator struct {
	ID string
	// Metadata is the route to the metadata store, and Idempotency the
	// route to the idempotency store.
	Metadata, Idempotency *Route
	// OwnNode is the storage node on the same machine, or nil (see Config.Combined).
	OwnNode *Node

	cluster *Cluster
	options func(*engine.Options)
	clock   *clock
	routes  sync.Map                           // *Route by node id
	running atomic.Pointer[coordinatorProcess] // nil while the coordinator is down
	kept    atomic.Pointer[coord.Topology]     // kept is the last topology in the data directory.
	earlier Commits                            // earlier adds up the processes that have stopped.
}

type coordinatorProcess struct {
	*process
	engine *engine.Coordinator
}

// AddCoordinator starts another coordinator. Unless options is nil, it is
// applied after Config.Options. No workload may be running.
func (c *Cluster) AddCoordinator(options func(*engine.Options)) *Coordinator {
	co := c.SpareCoordinator(fmt.Sprint("c", len(c.Coordinators)+1))
	co.options = options
	if c.config.Combined {
		co.OwnNode = c.Nodes()[len(c.Coordinators)]
		co.clock = &co.OwnNode.clock
		co.Route(co.OwnNode).inProcess = true
	}
	c.Coordinators = append(c.Coordinators, co)
	co.Start()
	return co
}

// SpareCoordinator returns a coordinator that is down, and that no workload uses.
func (c *Cluster) SpareCoordinator(id string) *Coordinator {
	return &Coordinator{
		ID:          id,
		cluster:     c,
		clock:       new(clock),
		Metadata:    newRoute(c, id, "metadata"),
		Idempotency: newRoute(c, id, "idempotency"),
	}
}

// Route returns the route from the coordinator to a storage node.
func (co *Coordinator) Route(n *Node) *Route {
	r, _ := co.routes.LoadOrStore(n.host, newRoute(co.cluster, co.ID, n.host))
	return r.(*Route)
}

// Start starts the coordinator, unless it is running. It needs the metadata store.
func (co *Coordinator) Start() {
	if co.running.Load() != nil {
		return
	}
	identity, err := co.cluster.Metadata.AcquireIdentity(co.cluster.ctx, co.ID)
	co.cluster.Must(err)
	if err := co.start(co.cluster.Metadata, func(o *engine.Options) { o.Identity = identity }); err != nil {
		co.cluster.Must(errors.Join(err, identity.Release()))
	}
}

// RestartInOutage crashes the coordinator, and starts it without an identity, like a process that cannot reach the
// metadata store. The coordinator finds the cluster by the seeds, or by its last topology if there are no seeds.
// After an error, the coordinator is down.
func (co *Coordinator) RestartInOutage(seeds ...*Node) error {
	co.Crash()
	return co.start(co.cluster.Metadata, func(o *engine.Options) {
		o.NodeID = co.ID
		for _, n := range seeds {
			o.Seeds = append(o.Seeds, n.Registration())
		}
		if kept := co.kept.Load(); kept != nil && len(seeds) == 0 {
			o.LastTopology = *kept
		}
	})
}

// configure returns the options of a process with a metadata store.
func (co *Coordinator) configure(p *process, store *sqlite.Store, prepare func(*engine.Options)) engine.Options {
	c := co.cluster
	metadata := storeLink{p, co.Metadata, coord.ErrMetadataUnavailable}
	idempotency := storeLink{p, co.Idempotency, coord.ErrIdempotencyUnavailable}
	options := engine.Options{
		Metadata:    metadataLink{metadata, store},
		Hints:       hintsLink{metadata, store},
		Idempotency: idempotencyLink{idempotency, c.Records},
		Responses:   responsesLink{idempotency, c.Responses},
		Connect: func(target coord.StorageNode) (coord.Replica, error) {
			n, known := c.nodeAt(target)
			if !known {
				return nil, fmt.Errorf("unknown host %q", target.Host)
			}
			return newLink(p, co.Route(n), n, target), nil
		},
		Discovery:    engine.Discovery{KeepTopology: func(t coord.Topology) { co.kept.Store(&t) }},
		Wall:         co.clock.now,
		HintLifetime: HintLifetime, IdempotencyTTL: IdempotencyTTL, TombstoneGrace: TombstoneGrace,
		RepairInterval: RepairInterval, CleanupDelay: time.Second, CheckInvariants: true,
		AlwaysLock: c.config.AlwaysLock,
		Events: coord.Events{
			Background:       func(what string, err error) { c.Logf("%s: %s: %v", co.ID, what, err) },
			MetadataRestored: func(r coord.Recovery) { c.Logf("%s restores the metadata store: %+v", co.ID, r) },
			ClockCorrected:   func(by time.Duration) { c.Logf("%s corrects its clock by %v", co.ID, by) },
		},
	}
	if c.config.ClusterStore {
		options.Idempotency = nil
		options.Responses = nil
	}
	if c.config.Stamps {
		options.TombstoneGrace = 5 * time.Minute
	}
	prepare(&options)
	if c.config.Options != nil {
		c.config.Options(&options)
	}
	if co.options != nil {
		co.options(&options)
	}

	// A violation fails the test even if a retry succeeds, and even if the test observes the background work itself.
	observe := options.Events.Background
	options.Events.Background = func(what string, err error) {
		if errors.Is(err, coord.ErrInvariant) {
			c.Errorf("%s: %s: %v", co.ID, what, err)
		}
		if observe != nil {
			observe(what, err)
		}
	}
	return options
}

func (co *Coordinator) start(store *sqlite.Store, prepare func(*engine.Options)) error {
	c := co.cluster
	p := newProcess()
	c.Logf("%s starts", co.ID)
	e, err := engine.New(c.ctx, co.configure(p, store, prepare))
	if err != nil {
		p.kill()
		p.calls.Wait()
		return err
	}
	co.running.Store(&coordinatorProcess{p, e})
	e.Cluster.AwaitNodes(c.ctx)
	return nil
}

// Crash kills the coordinator: it sends nothing more, so it loses the hints in
// its memory and keeps its leases. Requests that it has sent may still arrive.
func (co *Coordinator) Crash() { co.stop("crashes", (*process).kill) }

const shutdownGrace = 6 * time.Second

// Shutdown stops the coordinator gracefully. Operations get six seconds to end.
func (co *Coordinator) Shutdown() { co.stop("shuts down", func(*process) {}) }

func (co *Coordinator) stop(how string, before func(*process)) {
	p := co.running.Swap(nil)
	if p == nil {
		return
	}
	co.cluster.Logf("%s %s", co.ID, how)
	before(p.process)
	ctx, cancel := context.WithTimeout(context.Background(), shutdownGrace)
	defer cancel()
	if err := p.engine.Close(ctx); err != nil {
		report := co.cluster.Errorf
		if errors.Is(err, context.DeadlineExceeded) { // queued updates may need several timeouts
			report = co.cluster.Logf
		}
		report("close %s: %v", co.ID, err)
	}
	p.kill()
	p.calls.Wait()
	co.earlier.Add(commitsOf(p.engine.Counters().Transactions))
}

// SetSkew sets how far the coordinator's wall clock is ahead.
func (co *Coordinator) SetSkew(skew time.Duration) {
	co.cluster.wasAhead.CompareAndSwap(false, skew > 0)
	if co.clock.set(skew) {
		co.cluster.Logf("%s has clock skew %v", co.ID, skew)
	}
}

// Engine returns the running engine. It ends the scenario if the coordinator is
// down. Clients use Call instead.
func (co *Coordinator) Engine() *engine.Coordinator {
	p := co.running.Load()
	if p == nil {
		co.cluster.Fatalf("%s is down", co.ID)
		return nil
	}
	return p.engine
}

// Call runs a client's request, whose context ends if the coordinator stops. If
// the coordinator is down, the request fails as not applied. Call is safe for
// concurrent use.
func (co *Coordinator) Call(ctx context.Context, request func(context.Context, *engine.Coordinator) error) error {
	var err error = &coord.WriteError{Outcome: coord.NotApplied, Err: coord.ErrShuttingDown}
	if p := co.running.Load(); p != nil {
		p.run(ctx, func(ctx context.Context) { err = request(ctx, p.engine) })
	}
	return err
}

// Engine returns the engine of the first coordinator that is running.
func (c *Cluster) Engine() *engine.Coordinator {
	for _, co := range c.Coordinators {
		if p := co.running.Load(); p != nil {
			return p.engine
		}
	}
	c.Fatalf("all coordinators are down")
	return nil
}

// LeaseHolder waits until a coordinator holds the maintenance lease, and returns it.
func (c *Cluster) LeaseHolder() (holder *Coordinator) {
	c.Until("a coordinator holds the maintenance lease", func() bool {
		for _, co := range c.Coordinators {
			if p := co.running.Load(); p != nil && p.engine.Status(c.ctx).Maintenance.LeaseHolder {
				holder = co
			}
		}
		return holder != nil
	})
	return holder
}
