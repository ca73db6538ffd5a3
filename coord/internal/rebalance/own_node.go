package rebalance

import (
	"context"
	"errors"
	"fmt"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/ownership"
)

// JoinOwnNode tells the cluster the disk (own.UUID), the address and the zone of the storage node in this process.
// The caller repeats the call, unless the error is coord.ErrNodeRemoved, or coord.ErrWrongCluster, which must end the
// process. An ordinary restart changes nothing, and so does not need the metadata store.
func (r *Rebalancer) JoinOwnNode(ctx context.Context, own coord.StorageNode) error {
	t := &r.cluster.View().Topology
	if n := t.Node(own.ID); n != nil && n.UUID == own.UUID {
		// A copy in another network may have the original's address, and an original may have started after its copy.
		err := r.cluster.Ownership.MayMove(ctx, t, own)
		if errors.Is(err, coord.ErrWrongCluster) {
			return err
		}
		if n.Address() == own.Address() && (own.Zone == "" || n.Zone == own.Zone) {
			return nil
		}
	}
	reached, err := r.cluster.Identify(ctx, own)
	if err != nil {
		return err
	}
	if reached.UUID != own.UUID {
		return fmt.Errorf(
			"the address %s leads to another process with the node %s; each machine needs its own -storage-node",
			own.Address(), own.ID)
	}
	// A start without the metadata store has missed this check, and AddNodeIf would wait for the store.
	if err := ownership.CheckSuperseded(t, reached); err != nil {
		return err
	}
	_, err = r.AddNodeIf(ctx, own, func(t *coord.Topology) error {
		if t.Known(own.ID) && t.Node(own.ID) == nil {
			return coord.ErrNodeRemoved
		}
		return r.cluster.Ownership.MayAdd(ctx, t)
	})
	return err
}
