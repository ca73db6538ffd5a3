package engine

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// view is the cluster as operations see it: the current ring, the ring after
// the topology change in progress, and connections to their nodes. It is
// immutable. Every step of a change makes a new view.
type view struct {
	topology    coord.Topology
	change      *coord.Migration // in progress; may be nil
	ring        *ring.Ring       // of the current members
	members     []*peer          // of ring, by its index
	next        *ring.Ring       // of the members after the change; nil if they do not change
	nextMembers []*peer
	peers       map[string]*peer // all registered nodes, by id
	covered     atomic.Pointer[coverage]
}

func (v *view) close() error {
	var errs []error
	for _, p := range v.peers {
		if err := p.replica.Close(); err != nil {
			errs = append(errs, fmt.Errorf("close storage node %s: %w", p.node.ID, err))
		}
	}
	return errors.Join(errs...)
}

// reshape replaces the view by that of a topology, unless the current one is
// as new. Connections to unchanged nodes stay open.
func (c *Coordinator) reshape(t coord.Topology) error {
	c.reshaping.Lock()
	defer c.reshaping.Unlock()
	old := c.view.Load()
	if old.peers != nil && t.Version <= old.topology.Version {
		return nil
	}
	next := &view{topology: t, change: t.Current(), peers: make(map[string]*peer, len(t.Nodes))}
	var err error
	if next.ring, err = t.Ring(); err == nil {
		next.next, err = t.NextRing()
	}
	if err != nil {
		return fmt.Errorf("build ring of epoch %d: %w", t.Epoch, err)
	}
	for _, n := range t.Nodes {
		// What is known of the disk of a node ends when it leaves.
		if p := old.peers[n.ID]; p != nil && p.node.UUID == n.UUID && p.node.Joined == n.Joined && p.node.Address() == n.Address() {
			next.peers[n.ID] = p
			c.note(p, &n)
			continue // current registration data is in the topology
		}
		replica, err := c.options.Connect(n)
		if err != nil {
			next.closeNew(old)
			return fmt.Errorf("open storage node %s at %s: %w", n.ID, n.Address(), err)
		}
		next.peers[n.ID] = &peer{node: n, replica: replica}
		c.note(next.peers[n.ID], &n)
	}
	next.members = next.seats(next.ring)
	if next.next != nil {
		next.nextMembers = next.seats(next.next)
	}
	c.view.Store(next)
	c.rings.look()
	c.checkZone(&old.topology, &t)
	for id, p := range old.peers {
		if next.peers[id] != p {
			c.retire(p)
		}
	}
	return nil
}

// note records what the topology says about a node and may change.
func (c *Coordinator) note(p *peer, n *coord.StorageNode) {
	p.disk.know(n.Generation)
	p.far.Store(c.options.Zone != "" && c.options.Zone != n.Zone)
}

// seats returns the peers of a ring's nodes, by the ring's index.
func (v *view) seats(r *ring.Ring) []*peer {
	peers := make([]*peer, 0, r.Len())
	for _, n := range r.Nodes() {
		peers = append(peers, v.peers[n.ID])
	}
	return peers
}

func (v *view) closeNew(old *view) {
	for id, p := range v.peers {
		if old.peers[id] != p {
			p.replica.Close()
		}
	}
}

// retire closes a node when all operations that may use it have ended, or when
// the coordinator closes.
func (c *Coordinator) retire(p *peer) {
	c.background.Go(func() {
		timer := time.NewTimer(max(c.options.WriteTimeout, c.options.ReadTimeout) + time.Second)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-c.retired:
		}
		c.report(context.Background(), "close storage node "+p.node.ID, p.replica.Close())
	})
}
