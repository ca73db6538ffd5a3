package cluster

import (
	"fmt"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// checkRule refuses partitions while a process of release 0.3.0 may run, which would place the keys elsewhere.
func (v *View) checkRule(rule ring.PartitionRule) error {
	if version := v.Topology.ClusterVersion(); rule != ring.ByKey && version < coord.ClusterVersion4 {
		return fmt.Errorf("%w: partition_by %v needs cluster version %d, and the cluster has version %d; "+
			"once all processes are upgraded, run: coordinator upgrade finish",
			coord.ErrInvalidRequest, rule, coord.ClusterVersion4, version)
	}
	return nil
}
