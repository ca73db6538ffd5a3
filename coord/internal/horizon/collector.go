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
	// maxLead is how far ballots may be ahead of the clock, so that a call's retries still end within coord.StampLife.
	maxLead = 65 * time.Second
)

// Collector raises the nodes' horizons, and tells whether clients may use stamps. Every coordinator runs a Collector,
// without the maintenance lease or the metadata store. The exported methods are safe for concurrent use.
type Collector struct {
	cluster *cluster.Cluster
	refusal error
	polled  atomic.Bool  // polled is set once a node has responded in a pass, so that highest is known.
	highest atomic.Int64 // highest is the highest coord.ForgetResponse.Highest of the last pass.

	// The following fields are the result of the last pass.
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
	ahead := max(k.highest.Load(), k.cluster.HLC.Latest()) > now.Add(maxLead).UnixNano()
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

// pass lets the nodes drop what the last pass has made safe, and gathers the promises for the next pass.
func (k *Collector) pass(ctx context.Context, v *cluster.View) {
	ctx, cancel := context.WithTimeout(ctx, passEvery)
	defer cancel()
	var raise int64
	if median, known := k.cluster.Clock.MedianWall(); known && k.found {
		raise = median.UnixNano()
	}
	peers := v.AllPeers()
	enough := cluster.AtLeast(coord.Majority(len(v.Members)))
	responses, errs := cluster.AskEnough(ctx, peers, enough, protocol.MaintenanceStragglerWait,
		func(ctx context.Context, p *cluster.Peer) (coord.ForgetResponse, error) {
			return p.Replica.Forget(ctx, coord.ForgetRequest{
				Epoch: v.Topology.Epoch, Generation: p.Disk.Generation(),
				Raise: raise, Drop: k.promised, Keyspaces: k.droppable[p],
			})
		})
	responded := cluster.Succeeded(peers, errs)
	if len(responded) == 0 {
		return
	}
	k.found = false
	k.promised = raise
	k.droppable = map[*cluster.Peer][]string{}
	promises := quorums{view: v, tenants: k.cluster.Tenants, peers: responded, known: map[[2]int]bool{}}
	var highest int64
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
