package rebalance

import (
	"context"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/topology"
)

// ApplyZones starts to spread the replicas of all keys over the recorded zones of the storage nodes, and regroups
// the nodes. The returned migration has no id if placement would stay as it is.
func (r *Rebalancer) ApplyZones(ctx context.Context) (begun coord.Migration, err error) {
	err = r.submit(ctx, &begun, refuseShortage, func(t *coord.Topology) (step coord.TopologyStep, err error) {
		begun = coord.Migration{}
		if !topology.ZonesPending(t) && !topology.RegroupingHelps(t) {
			return step, cluster.ErrRepeated
		}
		begun = r.newMigration(coord.MigrationZones, "")
		step.Next, err = topology.Queue(t, begun)
		return step, err
	})
	if err != nil {
		return coord.Migration{}, err
	}
	r.notify()
	return begun, nil
}
