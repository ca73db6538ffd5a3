package ownership

import (
	"fmt"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/topology"
)

// ErrSuperseded means that the cluster has given a disk's node another disk, so that this one can never vote again.
// A joining node recognises the error by this text.
var ErrSuperseded = fmt.Errorf("%w: the disk was replaced", coord.ErrWrongCluster)

// CheckSuperseded returns an ErrSuperseded if a disk has served a member of t, which has had another disk since.
//
// Nothing records former disks. A disk learns an epoch only while it is registered, and its replacement begins a new
// epoch. So a disk that is not registered in an epoch after its own has been replaced.
func CheckSuperseded(t *coord.Topology, disk coord.NodeDescription) error {
	n := t.Node(disk.ID)
	switch {
	case n == nil, n.UUID == "", n.UUID == disk.UUID:
		return nil
	case disk.Cluster == "", disk.Cluster != t.Cluster:
		return nil // Any cluster may take an empty disk, and a foreign one has a refusal of its own.
	case disk.Generation == 0 && disk.Keys == 0:
		return nil // An older disk that was cleared for its rebuild has kept its epoch, and waits with a new UUID.
	case disk.Epoch >= t.Epoch:
		return nil // The disk may be the replacement, which a metadata store that went back in time has forgotten.
	case topology.RemovedByForce(t, n.ID):
		return nil // The disk has no successor, and may join again after the removal.
	}
	return fmt.Errorf("%w: %w: storage node %s has had another disk since, at %s, so this one is neither used nor"+
		" erased; if another machine has replaced this one, leave this one stopped;"+
		" otherwise keep it, and start the node on its registered directory, or on an empty one",
		ErrSuperseded, coord.ErrNodeInUse, n.ID, n.Address())
}
