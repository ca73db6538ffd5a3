package cluster

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/internal/topology"
	"github.com/pairdb/coordinator/coord/mutant"
)

// A storage node may start with an older copy of its disk: a snapshot, or the
// backup of a machine. It then lacks writes that it has acknowledged, and may
// hold values that were deleted everywhere and whose tombstones were collected.
//
// Such a disk is recognised by its generation. The lease holder raises the generation
// of every node that has stored something in the last minute, and of the nodes
// involved before tombstones are collected. It records the new generations in
// the topology. Every call states the generation that is known of the node's
// disk, and a node with a lower one rejects the call.
//
// A node that has lost only the end of its log has the right generation. Each connection
// therefore tells it the last synced commit that it has reported (coord.LostCommitChecker). If the node
// lacks that one, it forfeits its generation, and remembers that.
//
// The node is then treated like one with an empty disk: its disk is cleared and
// rebuilt from the other replicas. If these are not enough, nothing is cleared,
// and an operator decides (see AcceptOlder).

// Disk is what a coordinator knows about the disk of a node.
type Disk struct {
	known    atomic.Uint64                        // its highest known generation
	Older    atomic.Pointer[coord.OlderDiskError] // set while it is an older copy
	compared atomic.Uint64                        // incarnation of the node in which it was compared last; 0: must be compared
	raisedIn atomic.Uint64                        // incarnation of the node in which it was raised last
	raisedAt atomic.Int64                         // instant
}

// Generation returns the highest known generation.
func (d *Disk) Generation() uint64 {
	if mutant.Planted == mutant.OlderDiskVotes {
		return 0
	}
	return d.known.Load()
}

// know records a generation that the disk has, or had.
func (d *Disk) know(generation uint64) {
	if d.rise(generation) {
		d.compared.Store(0)
	}
}

// rise raises the known generation, and reports whether it was lower.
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

// compare processes a generation that the node has reported. Known is what was
// known of it before the node was asked.
func (d *Disk) compare(generation, known uint64) {
	d.rise(max(generation, known))
	if generation < known {
		d.Older.Store(&coord.OlderDiskError{Generation: generation, Known: known})
	} else {
		d.Older.Store(nil)
	}
}

// Fault returns an *OlderDiskError if the disk is an older copy, or nil.
func (d *Disk) Fault() error {
	if older := d.Older.Load(); older != nil {
		return older
	}
	return nil
}

const (
	// DiskPoll is how often coordinators look for nodes that have restarted.
	DiskPoll = 250 * time.Millisecond
	// raiseEvery is how often generations are raised. A copy that is older
	// than this is recognised.
	raiseEvery = time.Minute
)

// watchDisks compares the disks of nodes that have restarted, until ctx ends.
func (c *Cluster) watchDisks(ctx context.Context) {
	tick := time.NewTicker(DiskPoll)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if len(c.view.Load().uncompared()) == 0 {
			continue
		}
		// Other coordinators may have recorded higher generations. If metadata
		// does not respond, those that are known must do.
		_ = c.refreshWithin(ctx, protocol.MaintenanceStragglerWait)
		c.compareDisks(ctx, c.view.Load().uncompared())
	}
}

// uncompared returns the nodes that have restarted, whose generation was raised, or that have
// begun or ceased to report trouble, since their disk was compared.
func (v *View) uncompared() (peers []*Peer) {
	for _, p := range v.Peers {
		h := p.Replica.Heartbeat()
		if (h.Incarnation != p.Disk.compared.Load() || h.Degraded != p.ailing()) && p.Replica.Unavailable() == nil {
			peers = append(peers, p)
		}
	}
	return peers
}

func (c *Cluster) compareDisks(ctx context.Context, peers []*Peer) {
	ctx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	var all sync.WaitGroup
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

// RaiseDueGenerations raises the generations of nodes, and records them, if that was not
// done for one of them within raiseEvery.
func (c *Cluster) RaiseDueGenerations(ctx context.Context, peers []*Peer) error {
	now := c.Clock.Now()
	notFor := func(age time.Duration) func(*Peer) bool {
		return func(p *Peer) bool {
			return p.Unavailable() == nil && (p.NodeClock().Incarnation != p.Disk.raisedIn.Load() || now-protocol.Instant(p.Disk.raisedAt.Load()) >= protocol.Instant(age))
		}
	}
	if !slices.ContainsFunc(peers, notFor(raiseEvery)) {
		return nil
	}
	// Others that are due soon are included, because each change rewrites the topology.
	soon := notFor(raiseEvery / 2)
	return c.RaiseGenerations(ctx, slices.DeleteFunc(peers, func(p *Peer) bool { return !soon(p) }))
}

// RaiseGenerations raises the generations of nodes and records them. After it, a copy of
// their disks is recognised if it lacks something from before the call.
func (c *Cluster) RaiseGenerations(ctx context.Context, peers []*Peer) error {
	if len(peers) == 0 {
		return nil
	}
	now := c.Clock.Now()
	// Another coordinator may have raised them just before. An older copy must not catch up.
	if err := c.refreshWithin(ctx, BackgroundTimeout); err != nil {
		return err
	}
	asking, cancel := context.WithTimeout(ctx, BackgroundTimeout)
	defer cancel()
	raised, errs := AskEach(peers, func(p *Peer) (uint64, error) { return p.Replica.RaiseGeneration(asking, p.Disk.Generation(), 0) })
	for i, p := range peers {
		if errs[i] == nil {
			p.Disk.rise(raised[i])
		}
	}
	recording, cancel := context.WithTimeout(ctx, BackgroundTimeout)
	defer cancel()
	if err := c.ChangeTopology(recording, c.view.Load().RecordGenerations); err != nil {
		return err
	}
	for i, p := range peers {
		if errs[i] == nil {
			p.Disk.raisedAt.Store(int64(now))
			p.Disk.raisedIn.Store(p.NodeClock().Incarnation)
		}
	}
	return errors.Join(errs...)
}

// RecordGenerations decides on a topology that contains the highest known
// generations.
func (v *View) RecordGenerations(t *coord.Topology) (coord.TopologyStep, error) {
	next := *t
	for i := range t.Nodes {
		n := t.Nodes[i]
		p := v.Peers[n.ID]
		if p == nil || p.Node.UUID != n.UUID || p.Disk.known.Load() <= n.Generation {
			continue
		}
		if next.Version == t.Version {
			next = topology.NextVersion(t)
		}
		next.Nodes[i].Generation = p.Disk.known.Load()
	}
	if next.Version == t.Version {
		return coord.TopologyStep{}, ErrUnchanged
	}
	return coord.TopologyStep{Next: next}, nil
}

// Intact asks all nodes for the generations of their disks now. The returned function
// reports whether a node has responded, has no older copy, and has not restarted since.
// Peer.Unavailable cannot tell, because it is nil for a disk that was not compared yet.
func (v *View) Intact(ctx context.Context) func(*Peer) bool {
	ctx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	peers := slices.Collect(maps.Values(v.Peers))
	incarnations, errs := AskEach(peers, func(p *Peer) (uint64, error) {
		_, err := p.Describe(ctx)
		return p.NodeClock().Incarnation, err
	})
	return func(p *Peer) bool {
		i := slices.Index(peers, p)
		return i >= 0 && errs[i] == nil && p.Unavailable() == nil && p.NodeClock().Incarnation == incarnations[i]
	}
}
