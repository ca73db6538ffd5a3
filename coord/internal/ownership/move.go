package ownership

import (
	"context"
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/witness"
	"github.com/pairdb/coordinator/coord/panics"
)

// ErrOtherDisk means that the process at a member's new address does not have the member's disk.
var ErrOtherDisk = fmt.Errorf("%w: another disk responds", coord.ErrUnverified)

// MayMove returns nil if the process at the address of to is the only one with the disk that t registers for to.ID.
// MayMove needs the metadata store for a success, but not for every refusal.
func (c *Checker) MayMove(ctx context.Context, t *coord.Topology, to coord.StorageNode) error {
	from := t.Node(to.ID)
	at := c.visit(ctx, to)
	if err := CheckSuperseded(t, at.NodeDescription); err != nil {
		return err
	}
	if from != nil && at.incarnation != 0 && !at.has(from.UUID) {
		return fmt.Errorf("%w for storage node %s at %s", ErrOtherDisk, to.ID, to.Address())
	}
	if from == nil || !at.has(from.UUID) || at.incarnation == 0 {
		return fmt.Errorf("%w: storage node %s does not respond at %s", coord.ErrUnverified, to.ID, to.Address())
	}
	if err := c.checkTwin(ctx, *from, at.incarnation); err != nil {
		return err
	}
	_, err := c.askWitnesses(ctx, t, *from, at.incarnation)
	return err
}

// Reached reports whether n's registered disk responds to this process or to another coordinator.
func (c *Checker) Reached(ctx context.Context, n coord.StorageNode) (bool, error) {
	answer, err := witness.Ask(ctx, c.Store, witness.Question{Asker: c.NodeID(), Disk: n.UUID})
	if err != nil {
		return false, err
	}
	return answer.ReachedBy != "" || c.visit(ctx, n).has(n.UUID), nil
}

// checkTwin fails if n's disk responds at n's address, in another process than the one with the incarnation.
func (c *Checker) checkTwin(ctx context.Context, n coord.StorageNode, incarnation uint64) error {
	at := c.visit(ctx, n)
	switch {
	case !at.has(n.UUID):
		return ctx.Err()
	case at.incarnation == 0 || incarnation == 0:
		return fmt.Errorf("%w: storage node %s has sent no heartbeat", coord.ErrUnverified, n.ID)
	case at.incarnation != incarnation:
		return refuseCopy(n.ID, n.Address())
	}
	return nil
}

// askWitnesses fails if another coordinator reaches n's disk, in any process but the one with the incarnation except.
// The result reports whether any coordinator has answered.
func (c *Checker) askWitnesses(
	ctx context.Context, t *coord.Topology, n coord.StorageNode, except uint64,
) (bool, error) {
	answer, err := witness.Ask(ctx, c.Store, witness.Question{Asker: c.NodeID(), Disk: n.UUID, Except: except})
	switch {
	case err != nil:
		return false, err
	case answer.ReachedBy != "":
		return true, refuse(
			"storage node %s runs already, because coordinator %s reaches it at %s; check the metadata block",
			n.ID, answer.ReachedBy, n.Address())
	case answer.Majority && len(c.responding(ctx, t.Nodes)) == 0:
		return true,
			fmt.Errorf("%w: other coordinators reach the storage nodes of cluster %s, but this process reaches none;"+
				" check the metadata block, the network and the certificates", coord.ErrUnverified, t.Cluster)
	}
	return answer.Witnessed, nil
}

// MayRecover returns nil if t, which was read from the named nodes, may be written to the metadata store and then sent
// to t's nodes. The named nodes have their ids and UUIDs, and the addresses at which they have responded.
func (c *Checker) MayRecover(ctx context.Context, t *coord.Topology, named []coord.StorageNode) error {
	if err := c.MayServe(ctx, t); err != nil {
		return err
	}
	for _, at := range c.visitAll(ctx, slices.Concat(named, c.Blocks)) {
		if n := t.Node(at.ID); n != nil && !at.has(n.UUID) && c.visit(ctx, *n).has(n.UUID) {
			return refuse("storage node %s runs already at %s, so the one at %s is another cluster's;"+
				" check the storage_node blocks", n.ID, n.Address(), at.address)
		}
	}
	var moved []coord.StorageNode
	for _, to := range named {
		if n := t.Node(to.ID); n != nil && n.UUID == to.UUID && n.Address() != to.Address() {
			moved = append(moved, to)
		}
	}
	if len(moved) == 0 {
		return nil
	}
	checks := make(chan error, len(moved))
	for _, to := range moved {
		go func() {
			defer panics.Handle(func(err error) { checks <- err })
			checks <- c.MayMove(ctx, t, to)
		}()
	}
	stayed := c.responding(ctx, t.Nodes)
	for range moved {
		if err := <-checks; err != nil {
			return err
		}
	}
	for _, at := range stayed {
		moved = without(moved, at.ID) // The operator has only used another name for the address.
	}
	// The copy of a stopped node leads to the running originals of the others, which only the operator can rule out.
	for _, at := range stayed {
		isNamed := slices.ContainsFunc(named, func(n coord.StorageNode) bool { return at.has(n.UUID) })
		if len(moved) > 0 && !isNamed {
			return refuse("storage node %s has a new address and may be a copy, while %s still responds at %s;"+
				" if both belong to the cluster whose store is lost, name both", moved[0].ID, at.ID, at.address)
		}
	}
	return nil
}
