package horizon

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

const (
	passEvery = 5 * time.Second
	// idlePeers is how many nodes a pass asks while no stamps are in use.
	idlePeers = 3
	// Timestamps that are more than maxLead ahead come from clocks that were set back. A node cannot tell whether it
	// has admitted a named version below those, so no stamps are offered until they are only caughtUp ahead.
	maxLead  = 5 * time.Second
	caughtUp = 500 * time.Millisecond
)

// Collector raises the nodes' horizons, and tells whether clients may use stamps. Every coordinator runs a Collector,
// without the maintenance lease or the metadata store. The exported methods are safe for concurrent use.
type Collector struct {
	cluster *cluster.Cluster
	refusal error
	polled  atomic.Bool  // polled is set once a node has responded in a pass, so that highest is known.
	highest atomic.Int64 // highest is the highest coord.ForgetResponse.Highest since all nodes were last asked.
	ahead   atomic.Bool  // ahead is set while the clock catches up with the cluster's timestamps.
	used    atomic.Bool  // used is set if a request has had a stamp since the last pass.

	// The following fields are the result of the last pass.
	epoch     uint64
	next      int  // next is the position among the nodes at which the rotation continues.
	found     bool // found is set if a node has stamped keys. Otherwise no horizon is raised, and disks stay idle.
	promised  int64
	droppable map[*cluster.Peer][]string // droppable has the keyspaces whose majorities have stored promised.
}

// New returns a Collector. A non-nil refusal is why this coordinator serves no request with a stamp.
func New(c *cluster.Cluster, refusal error) *Collector {
	return &Collector{cluster: c, refusal: refusal}
}

// Time returns the time from which clients derive their stamps, or 0 if a call with a stamp might fail.
func (k *Collector) Time() coord.Stamp {
	now := k.cluster.Clock.Wall()
	lead := time.Duration(max(k.highest.Load(), k.cluster.HLC.Latest()) - now.UnixNano())
	wasAhead := k.ahead.Load()
	ahead := lead > maxLead || (wasAhead && lead > caughtUp)
	if ahead != wasAhead { // A store in each request would make the cores contend.
		k.ahead.Store(ahead)
	}

	if ahead || !k.polled.Load() || k.refusal != nil {
		return 0
	}
	return coord.Stamp(now.UnixMilli())
}

// Admit rejects a stamp that the cluster cannot honour, with the refusal given to New.
func (k *Collector) Admit(stamp coord.Stamp) error {
	if stamp == 0 {
		return nil
	}
	if !k.used.Load() { // A store in each request would make the cores contend.
		k.used.Store(true)
	}
	return k.refusal
}

// Run makes a pass periodically, and for each new topology, until ctx ends.
func (k *Collector) Run(ctx context.Context) {
	for ctx.Err() == nil {
		v := k.cluster.View()
		if v.Topology.Version > 0 {
			k.pass(ctx, v)
		}
		backoff.Wait(ctx, passEvery, v.Superseded())
	}
}

// choose returns the nodes for a pass. While no stamps are in use, a pass neither raises nor drops anything. A few
// nodes in rotation then suffice to find the keys that another coordinator has left behind.
func (k *Collector) choose(v *cluster.View) []*cluster.Peer {
	used := k.used.Swap(false)
	nodes := v.Topology.Nodes
	if used || k.found || k.epoch != v.Topology.Epoch || len(nodes) <= idlePeers {
		return v.AllPeers()
	}
	peers := make([]*cluster.Peer, idlePeers)
	for i := range peers {
		k.next = (k.next + 1) % len(nodes)
		peers[i] = v.Peers[nodes[k.next].ID]
	}
	return peers
}

// pass lets the nodes drop what the last pass has made safe, and gathers the promises for the next pass.
func (k *Collector) pass(ctx context.Context, v *cluster.View) {
	ctx, cancel := context.WithTimeout(ctx, passEvery)
	defer cancel()

	// The median keeps one wrong clock from raising the horizons so far that the nodes reject current stamps.
	var raise int64
	if median, known := k.cluster.Clock.MedianWall(); known && k.found {
		// All coordinators ask for the same horizons, so that a node needs one commit for a raise and one for the
		// drops. A commit for each coordinator would hold up the writes on a slow disk.
		raise = median.Truncate(passEvery).UnixNano()
	}

	// The nodes drop only up to the previous pass's horizon. Whether a majority stores the new one is known only once
	// they have responded.
	peers := k.choose(v)
	enough := cluster.AtLeast(coord.Majority(min(len(v.Members), len(peers))))
	responses, errs := cluster.AskEnough(ctx, peers, enough, protocol.MaintenanceStragglerWait,
		func(ctx context.Context, p *cluster.Peer) (coord.ForgetResponse, error) {
			return cluster.Ask(ctx, v, p, coord.ForgetRequest{
				Raise: raise, Drop: k.promised, Keyspaces: k.droppable[p],
			})
		})

	// If no node has responded, the results of the previous pass are still true, and serve the next one.
	responded := cluster.Succeeded(peers, errs)
	if len(responded) == 0 {
		return
	}

	// Each node has checked the epoch, so the promises are of one ring. A keyspace may be dropped only if they cover
	// all its replica sets: otherwise a retry could find a quorum without the key or the horizon, and take effect
	// again.
	k.epoch = v.Topology.Epoch
	k.found = false
	k.promised = raise
	k.droppable = map[*cluster.Peer][]string{}
	promises := quorums{view: v, tenants: k.cluster.Tenants, peers: responded, known: map[[2]int]bool{}}
	var highest int64
	// A node that was not asked may still have the highest timestamp.
	if len(peers) < len(v.Peers) {
		highest = k.highest.Load()
	}
	for i, r := range responses {
		highest = max(highest, r.Highest)
		for _, keyspace := range r.Keyspaces {
			k.found = true
			if promises.suffice(ctx, keyspace) {
				k.droppable[peers[i]] = append(k.droppable[peers[i]], keyspace)
			}
		}
	}

	k.highest.Store(highest)
	k.polled.Store(true)
}
