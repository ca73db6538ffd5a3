package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/topology"
	"github.com/pairdb/coordinator/ring"
)

// View is an immutable snapshot of the cluster: the current ring, the ring after the topology change in progress,
// and the connections to the nodes. Every step of a topology change makes a new view.
type View struct {
	Topology    coord.Topology
	Migration   *coord.Migration // Migration is the topology change in progress, or nil.
	Ring        *ring.Ring       // Ring contains the current members.
	Members     []*Peer          // Members are the peers of Ring, in the order of Ring.Nodes.
	Next        *ring.Ring       // Next is the ring after the running migration, or nil if the members stay the same.
	NextMembers []*Peer
	Peers       map[string]*Peer // Peers contains all registered nodes, by id.
	groupTexts  []string         // groupTexts is the result of groupTexts for Ring.
	covered     atomic.Pointer[coverage]
	divisions   sync.Map // divisions maps a current and a future replication factor to a *division.
	replaced    chan struct{}
}

// Superseded returns a channel that is closed when a View of a newer topology replaces v.
func (v *View) Superseded() <-chan struct{} { return v.replaced }

// future returns the ring after the topology change in progress, and its members.
func (v *View) future() (*ring.Ring, []*Peer) {
	if v.Next == nil {
		return v.Ring, v.Members
	}
	return v.Next, v.NextMembers
}

func (v *View) close() error {
	var errs []error
	for _, p := range v.Peers {
		if err := p.Replica.Close(); err != nil {
			errs = append(errs, fmt.Errorf("close storage node %s: %w", p.Node.ID, err))
		}
	}
	return errors.Join(errs...)
}

// applyTopology replaces the current View if t is newer than its topology. Connections to unchanged nodes stay open.
func (c *Cluster) applyTopology(t coord.Topology) error {
	c.applying.Lock()
	defer c.applying.Unlock()
	select {
	case <-c.retired:
		return coord.ErrShuttingDown // The load of a tenant has outlived its request.
	default:
	}

	// Topologies arrive from the store and from the nodes, in any order. An older one would bring back replicas that no
	// longer have their keys.
	old := c.View()
	is := t.ID()
	was := old.Topology.ID()
	if old.Peers != nil && !is.After(was) && !(is.Foreign(was) && t.Version > was.Version) {
		return nil
	}

	peers := make(map[string]*Peer, len(t.Nodes))
	for _, n := range t.Nodes {
		// A node that has left and joined again gets a new Peer, which knows nothing about the former disk.
		p := old.Peers[n.ID]
		known := p != nil && p.Node.Joined == n.Joined
		if known && p.Node.UUID == n.UUID && p.Node.Address() == n.Address() {
			peers[n.ID] = p
			c.note(p, &n)
			// The connection is reused. Other fields of p.Node may be outdated: the topology has the current ones.
			continue
		}

		target := n
		if known && (p.Node.UUID == n.UUID || p.Node.UUID == "") {
			target.Synced = p.Replica.Heartbeat().Synced
		}
		replica, err := c.options.Connect(target)
		if err != nil {
			closeNew(peers, old)
			return fmt.Errorf("open storage node %s at %s: %w", n.ID, n.Address(), err)
		}
		peers[n.ID] = &Peer{Node: n, Replica: replica, clock: c.Clock, violated: c.Violated, workers: &c.workers}
		c.note(peers[n.ID], &n)
	}

	next, err := newView(t, peers)
	if err != nil {
		closeNew(peers, old)
		return err
	}
	c.view.Store(next)
	if old.replaced != nil {
		close(old.replaced)
	}
	c.checkZone(&old.Topology, &t)
	if keep := c.options.KeepTopology; keep != nil && t.Version > 0 {
		keep(t)
	}

	// Operations that began with the old View may still use its connections, so these are closed later.
	for id, p := range old.Peers {
		if next.Peers[id] != p {
			c.retire(p)
		}
	}
	return nil
}

// note updates a peer with the node's zone and disk generation (see Disk) from the topology.
func (c *Cluster) note(p *Peer, n *coord.StorageNode) {
	p.Disk.know(n.Generation)
	p.far.Store(c.options.Zone != "" && c.options.Zone != n.Zone)
}

// PeersOf returns the peers of a ring's nodes, in the order of r.Nodes.
func (v *View) PeersOf(r *ring.Ring) []*Peer {
	peers := make([]*Peer, 0, r.Len())
	for _, n := range r.Nodes() {
		peers = append(peers, v.Peers[n.ID])
	}
	return peers
}

// closeNew closes the connections of the peers that the View old does not contain.
func closeNew(peers map[string]*Peer, old *View) {
	for id, p := range peers {
		if old.Peers[id] != p {
			p.Replica.Close()
		}
	}
}

// retire closes the connection to a former peer after the longest operation timeout, or in Disconnect.
func (c *Cluster) retire(p *Peer) {
	c.background.Go(func() {
		select {
		case <-time.After(c.options.OperationTimeout + time.Second):
		case <-c.retired:
		}
		c.Report(context.Background(), "close storage node "+p.Node.ID, p.Replica.Close())
	})
}

// checkZone raises Events.ZoneEmpty if the set of zones has changed and lacks the coordinator's own zone.
// The coordinator's zone is then probably misspelled.
func (c *Cluster) checkZone(before, after *coord.Topology) {
	names := func(t *coord.Topology) []string {
		return slices.Compact(slices.Sorted(maps.Values(topology.RecordedZones(t))))
	}
	own := c.options.Zone
	report := c.options.Events.ZoneEmpty
	if own == "" || report == nil {
		return
	}
	if zones := names(after); len(zones) > 0 && !slices.Contains(zones, own) && !slices.Equal(zones, names(before)) {
		report(zones)
	}
}

// Planned returns a View of a hypothetical topology t, which uses the connections of v.
// The result is nil if t has a node that v lacks.
func (v *View) Planned(t coord.Topology) (*View, error) {
	next, err := newView(t, v.Peers)
	if err != nil || slices.ContainsFunc(t.Nodes, func(n coord.StorageNode) bool { return v.Peers[n.ID] == nil }) {
		return nil, err
	}
	return next, nil
}

// Earlier returns a View of a ring from the past, without a migration, which uses the connections of v.
// A member that has left the cluster since then has a Peer without a connection, and is absent from View.Peers.
func (v *View) Earlier(members []ring.Node) (*View, error) {
	past := &View{Ring: v.Ring, Peers: v.Peers}
	if !slices.Equal(members, v.Ring.Nodes()) {
		var err error
		if past.Ring, err = ring.New(members); err != nil {
			return nil, err
		}
	}
	for _, n := range past.Ring.Nodes() {
		past.Members = append(past.Members, cmp.Or(v.Peers[n.ID], &Peer{Node: coord.StorageNode{ID: n.ID}}))
	}
	return past, nil
}

// newView builds the rings of a topology, and looks up the rings' nodes in peers.
func newView(t coord.Topology, peers map[string]*Peer) (v *View, err error) {
	v = &View{Topology: t, Migration: t.Current(), Peers: peers, replaced: make(chan struct{})}
	if v.Ring, err = t.Ring(); err == nil {
		v.Next, err = t.NextRing()
	}
	if err != nil {
		return nil, fmt.Errorf("build ring of epoch %d: %w", t.Epoch, err)
	}
	v.Members = v.PeersOf(v.Ring)
	v.groupTexts = groupTexts(v.Ring)
	if v.Next != nil {
		v.NextMembers = v.PeersOf(v.Next)
	}
	return v, nil
}

// AllPeers returns a new slice of all registered nodes, in no particular order.
func (v *View) AllPeers() []*Peer { return slices.Collect(maps.Values(v.Peers)) }
