package remote

import (
	"context"
	"fmt"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// CheckRule fails unless the cluster can create a tenant with a partition rule. A coordinator of release 0.3.0
// would ignore the rule. The cluster version never falls, so the result holds for every later call.
func (c *Conn) CheckRule(ctx context.Context, partitionBy string) error {
	rule, err := ring.ParsePartitionRule(partitionBy)
	if err != nil || rule == ring.ByKey {
		return err
	}
	upgrade, err := c.GetUpgradeStatus(ctx, &pb.GetUpgradeStatusRequest{})
	if err != nil {
		return err
	}
	if version := coord.ClusterVersion(upgrade.GetClusterVersion()); version < coord.ClusterVersion4 {
		return fmt.Errorf("the partition rule %v needs cluster version %d, and the cluster has version %d; "+
			"once all processes are upgraded, run: coordinator upgrade finish", rule, coord.ClusterVersion4, version)
	}
	return nil
}
