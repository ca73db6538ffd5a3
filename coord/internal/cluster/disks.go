package cluster

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/internal/topology"
	"github.com/pairdb/coordinator/coord/panics"
)

// Disk is what a coordinator knows about the disk of a storage node.
//
// A node may start with an older copy of its disk: a snapshot, or the backup of a machine. The copy lacks
// acknowledged writes, and may hold values that were deleted everywhere and whose tombstones were collected.
//
// An older copy is recognised by a counter on the disk, the generation. The holder of the maintenance lease raises
// the generation of every node once a minute, and of the nodes involved before tombstones are collected. The new
// generations are recorded in the topology. Every call states the highest known generation of the node's disk,
// and a node with a lower generation rejects the call. A node that has stored nothing keeps its generation.
//
// A node that has lost only the end of its log has the right generation. Each connection therefore tells the node
// the last synced commit that the node has reported (coord.LostCommitChecker). A node that lacks this commit
// durably marks the generation as lost.
//
// In both cases the disk is cleared and rebuilt from the other replicas. If too few other replicas are left, nothing
// is cleared, and an operator decides (see AcceptOlder).
type Disk struct {
	known atomic.Uint64                        // known is the highest generation (see Disk) seen for this disk.
	Older atomic.Pointer[coord.OlderDiskError] // Older is set while the node runs on an outdated copy of its disk.
	// compared is the node's incarnation at the last check for an outdated disk copy, or 0.
	compared atomic.Uint64
	// raisedIn is the node's incarnation when the disk's counter (see Disk) was last raised.
	raisedIn atomic.Uint64
	// raisedAt is when (as a protocol.Instant) the disk's counter (see Disk) was last raised.
	raisedAt atomic.Int64
}

// Generation returns the highest known value of the disk's counter, by which outdated copies are recognised.
func (d *Disk) Generation() uint64 {
	return d.known.Load()
}

// know records the disk's generation (see Disk) from the topology. If it is higher, watchDisks checks the disk again.
func (d *Disk) know(generation uint64) {
	if d.rise(generation) {
		d.compared.Store(0)
	}
}

// rise raises d.known to the given value, and reports whether d.known has changed.
func (d *Disk) rise(generation uint64) bool {
	for {
		known := d.known.Load()
		if generation <= known {
			return false
		}
		if d.known.CompareAndSwap(known, generation) {
			return true
		}
	}
}

// compare marks the disk as an outdated copy if the counter that the node has reported (generation) is below known,
// and as current otherwise. known is the counter's highest value that was known before the node was asked.
func (d *Disk) compare(generation, known uint64) {
	d.rise(max(generation, known))
	if generation < known {
		d.Older.Store(&coord.OlderDiskError{Generation: generation, Known: known})
	} else {
		d.Older.Store(nil)
	}
}

// Fault returns an *OlderDiskError if the node runs on an outdated copy of its disk, such as a snapshot, or nil.
func (d *Disk) Fault() error {
	if older := d.Older.Load(); older != nil {
		return older
	}
	return nil
}

const (
	// DiskPoll is how often coordinators look for nodes that have restarted.
	DiskPoll = 250 * time.Millisecond
	// raiseEvery is how often each disk's generation counter is raised (see Disk). A restored copy of a disk is
	// recognised only if the copy lacks a write from before the last raise.
	raiseEvery = time.Minute
)

// watchDisks checks whether restarted nodes run on an outdated copy of their disks, until ctx ends.
func (c *Cluster) watchDisks(ctx context.Context) {
	for ticks := time.Tick(DiskPoll); AwaitTick(ctx, ticks); {
		if len(c.View().uncompared()) == 0 {
			continue
		}
		// Other coordinators may have recorded higher generations (see Disk) in the topology. If neither the metadata
		// store nor the nodes respond, the disks are checked against the generations that are already known.
		reader := c.catalog.Reader()
		if reader.StoreDown() || c.refreshWithin(ctx, protocol.MaintenanceStragglerWait) != nil {
			_ = reader.CatchUp(ctx)
		}
		c.compareDisks(ctx, c.View().uncompared())
	}
}

// uncompared returns the reachable nodes whose disk must be checked again for being an outdated copy: the node has
// restarted, the last check failed, the topology records a higher disk generation (see Disk), or the node has begun
// or ceased to report a damaged, stalled or full disk.
func (v *View) uncompared() (peers []*Peer) {
	for _, p := range v.Peers {
		h := p.Replica.Heartbeat()
		if (h.Incarnation != p.Disk.compared.Load() || h.Degraded != p.degraded()) && p.Replica.Unavailable() == nil {
			peers = append(peers, p)
		}
	}
	return peers
}

func (c *Cluster) compareDisks(ctx context.Context, peers []*Peer) {
	ctx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	var all panics.Group
	for _, p := range peers {
		all.Go(func() {
			p.Disk.compared.Store(p.NodeClock().Incarnation)
			if _, err := p.Describe(ctx); err != nil {
				p.Disk.compared.Store(0)
			}
		})
	}
	all.Wait()
}

// RaiseDueGenerations raises the counters by which outdated disk copies are recognised (see RaiseGenerations), if an
// available peer has restarted since its counter was last raised, or if that was at least raiseEvery ago.
// A caller that relies on the counters must then call Catalog.Replicate.
func (c *Cluster) RaiseDueGenerations(ctx context.Context, peers []*Peer) error {
	now := c.Clock.Now()
	notFor := func(age time.Duration) func(*Peer) bool {
		return func(p *Peer) bool {
			return p.Unavailable() == nil &&
				(p.NodeClock().Incarnation != p.Disk.raisedIn.Load() ||
					now-protocol.Instant(p.Disk.raisedAt.Load()) >= protocol.Instant(age))
		}
	}
	if !slices.ContainsFunc(peers, notFor(raiseEvery)) {
		return nil
	}
	// Peers whose disk counter is due soon are included, because each RaiseGenerations rewrites the topology.
	soon := notFor(raiseEvery / 2)
	return c.raise(ctx, slices.DeleteFunc(peers, func(p *Peer) bool { return !soon(p) }))
}

// RaiseGenerations raises a counter, the generation, on each peer's disk, and records the counters in the topology.
// Afterwards, a node that starts on a copy of its disk which lacks a write from before the call is recognised,
// even by a coordinator that has read the topology from the nodes.
func (c *Cluster) RaiseGenerations(ctx context.Context, peers []*Peer) error {
	if err := c.raise(ctx, peers); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, BackgroundTimeout)
	defer cancel()
	return c.catalog.Replicate(ctx, "") // An earlier call may have recorded the same counters, and reached no majority.
}

func (c *Cluster) raise(ctx context.Context, peers []*Peer) error {
	if len(peers) == 0 {
		return nil
	}

	now := c.Clock.Now()
	// Another coordinator may just have raised the disks' counters. Without reading the topology again, this raise
	// could let an outdated copy of a disk catch up with the recorded counter.
	if err := c.refreshWithin(ctx, BackgroundTimeout); err != nil {
		return err
	}

	asking, cancel := context.WithTimeout(ctx, BackgroundTimeout)
	defer cancel()
	raised, errs := AskEach(peers, func(p *Peer) (uint64, error) {
		return AskAtAnyEpoch(asking, p, coord.RaiseGenerationRequest{Known: p.Disk.Generation()})
	})
	for i, p := range peers {
		if errs[i] == nil {
			p.Disk.rise(raised[i])
		}
	}

	// The disks rise before the record. In the other order, a crash would make a sound disk look like an outdated copy.
	recording, cancel := context.WithTimeout(ctx, BackgroundTimeout)
	defer cancel()
	// Without a majority the counters are still in the metadata store, and raising them again would not help.
	if err := c.ChangeTopology(recording, c.View().RecordGenerations); err != nil &&
		!errors.Is(err, coord.ErrNoQuorum) {
		return err
	}

	// A raise counts as done only now. Otherwise keys could be dropped under a counter that nobody has recorded.
	for i, p := range peers {
		if errs[i] == nil {
			p.Disk.raisedAt.Store(int64(now))
			p.Disk.raisedIn.Store(p.NodeClock().Incarnation)
		}
	}
	return errors.Join(errs...)
}

// RecordGenerations is a callback for ChangeTopology that stores each disk's highest known generation (see Disk).
func (v *View) RecordGenerations(t *coord.Topology) (coord.TopologyStep, error) {
	next := topology.NextVersion(t)
	for i, n := range t.Nodes {
		if p := v.Peers[n.ID]; p != nil && p.Node.UUID == n.UUID {
			next.Nodes[i].Generation = max(n.Generation, p.Disk.known.Load())
		}
	}
	if slices.Equal(next.Nodes, t.Nodes) {
		return coord.TopologyStep{}, ErrUnchanged
	}
	return coord.TopologyStep{Next: next}, nil
}

// StartedSince reports whether a node is known to have started after a time. Only then can it have gone back to a state
// from before that time, which not even the generations reveal if the metadata store has gone back too.
func (v *View) StartedSince(t time.Time) bool {
	for _, p := range v.Peers {
		if int64(p.NodeClock().Incarnation) > t.UnixMilli() {
			return true
		}
	}
	return false
}

// Intact checks the disks of all nodes now. The returned function reports whether a node has responded, does not run
// on an outdated copy of its disk, and has not restarted since. Peer.Unavailable cannot replace Intact, because
// Unavailable returns nil for a disk that was not checked yet.
func (v *View) Intact(ctx context.Context) func(*Peer) bool {
	ctx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	peers := v.AllPeers()
	incarnations, errs := AskEach(peers, func(p *Peer) (uint64, error) {
		_, err := p.Describe(ctx)
		return p.NodeClock().Incarnation, err
	})
	return func(p *Peer) bool {
		i := slices.Index(peers, p)
		return i >= 0 && errs[i] == nil && p.Unavailable() == nil && p.NodeClock().Incarnation == incarnations[i]
	}
}
