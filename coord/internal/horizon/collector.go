package horizon

import (
	"context"
	"fmt"
	"slices"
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
	// fenced is set once the nodes' epochs keep an older release, which would ignore a stamp, from serving a request.
	fenced  atomic.Bool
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
	if ahead || !k.fenced.Load() || k.refusal != nil {
		return 0
	}
	return coord.Stamp(now.UnixMilli())
}

// Admit rejects a stamp that the cluster cannot honour, with coord.ErrUpgradeUnfinished or the refusal given to New.
func (k *Collector) Admit(ctx context.Context, stamp coord.Stamp) error {
	if stamp == 0 {
		return nil
	}
	if !supported(k.cluster.View()) {
		// The client may have its time from a coordinator that has learned of the upgrade earlier.
		k.cluster.Report(ctx, "look for a newer cluster version", k.cluster.CheckRing(ctx))
	}
	if supported(k.cluster.View()) {
		return k.refusal
	}
	return fmt.Errorf("%w: a stamp needs cluster version %d; an operator must run: coordinator upgrade finish",
		coord.ErrUpgradeUnfinished, coord.ClusterVersion3)
}

func supported(v *cluster.View) bool { return v.Topology.ClusterVersion() >= coord.ClusterVersion3 }

// Run makes a pass periodically, and for each new topology, until ctx ends.
func (k *Collector) Run(ctx context.Context) {
	for ctx.Err() == nil {
		v := k.cluster.View()
		if supported(v) {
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
	if median, known := k.cluster.Clock.MedianWall(); known && k.found && k.fenced.Load() {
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
	k.found, k.promised, k.droppable = false, raise, map[*cluster.Peer][]string{}
	promises := quorums{view: v, tenants: k.cluster.Tenants, peers: responded, known: map[[2]int]bool{}}
	var highest int64
	for i, r := range responses {
		highest = max(highest, r.Highest)
		if r.Horizon > 0 {
			k.fenced.Store(true) // Only a Collector that has seen the fence raises a horizon.
		}
		for _, keyspace := range r.Keyspaces {
			k.found = true
			if promises.suffice(ctx, keyspace) {
				k.droppable[peers[i]] = append(k.droppable[peers[i]], keyspace)
			}
		}
	}
	k.highest.Store(highest)
	if !k.fenced.Load() {
		k.fenced.Store(k.fences(v, responded))
	}
}

// fences reports whether every quorum includes one of the peers.
func (k *Collector) fences(v *cluster.View, peers []*cluster.Peer) bool {
	members := slices.DeleteFunc(slices.Clone(v.Members), func(p *cluster.Peer) bool {
		return !slices.Contains(peers, p)
	})
	factors := append(k.cluster.Catalog().KnownFactors(), min(coord.UsualReplicationFactor, len(v.Members)))
	return !slices.ContainsFunc(factors, func(rf int) bool { return !v.Covers(rf, members) })
}
