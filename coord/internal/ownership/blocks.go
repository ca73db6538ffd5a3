package ownership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// errSilentBlocks means that the blocks have known ids, but other addresses, at which nothing responds.
var errSilentBlocks = fmt.Errorf("%w: no storage_node block leads to a node", coord.ErrUnverified)

// MayAdd returns nil if the blocks may add nodes to t: t has no nodes yet, or a block leads to a node of t's cluster.
// MayAdd does no I/O if a block has the id and the address of a member.
func (c *Checker) MayAdd(ctx context.Context, t *coord.Topology) error {
	if len(c.Blocks) == 0 || t.Members() == 0 || namesMember(t, c.Blocks) {
		return nil
	}
	var copied error
	responses := 0
	for _, at := range c.visitAll(ctx, c.Blocks) {
		if at.responded() {
			responses++
		}
		if n := t.Node(at.ID); n != nil && at.has(n.UUID) {
			err := c.checkTwin(ctx, *n, at.incarnation)
			if err == nil {
				return nil
			}
			copied = err
		} else if at.responded() && at.Cluster == t.Cluster {
			return nil // The node is a former member.
		}
	}
	known := slices.ContainsFunc(c.Blocks, func(b coord.StorageNode) bool { return t.Known(b.ID) })
	what := fmt.Sprintf("the storage_node blocks name no member of cluster %s, such as %s at %s;"+
		" correct the metadata block (a new cluster needs its own database), or add the block of a member",
		t.Cluster, t.Nodes[0].ID, t.Nodes[0].Address())
	switch {
	case copied != nil, !known, responses == len(c.Blocks):
		return cmp.Or(copied, refuse("%s", what))
	case responses == 0:
		return fmt.Errorf("%w yet, so %s", errSilentBlocks, what)
	}
	return fmt.Errorf("%w: so far, %s", coord.ErrUnverified, what)
}

// MayServe returns nil if a coordinator may use t. Unlike MayAdd, MayServe accepts blocks that only have outdated
// addresses, or whose nodes have moved and wait for this coordinator.
func (c *Checker) MayServe(ctx context.Context, t *coord.Topology) error {
	if err := c.MayAdd(ctx, t); !errors.Is(err, errSilentBlocks) {
		return err
	}
	return nil
}

// MayServeWithoutStore is MayServe for a topology that was read from the nodes. If all blocks lead to disks at new
// addresses, those may be copies, and t's addresses those of the originals, which must get no request when they return.
func (c *Checker) MayServeWithoutStore(ctx context.Context, t *coord.Topology) error {
	if err := c.MayServe(ctx, t); err != nil || namesMember(t, c.Blocks) {
		return err
	}
	var moved error
	for _, at := range c.visitAll(ctx, c.Blocks) {
		if n := t.Node(at.ID); n != nil && at.has(n.UUID) {
			if c.visit(ctx, *n).incarnation == at.incarnation {
				return nil // The block has only another name for the address.
			}
			moved = fmt.Errorf("%w: storage node %s was at %s, and has moved or is a copy",
				coord.ErrUnverified, n.ID, n.Address())
		}
	}
	return moved
}

// namesMember reports whether a block has the id and the address of a member.
func namesMember(t *coord.Topology, blocks []coord.StorageNode) bool {
	return slices.ContainsFunc(blocks, func(b coord.StorageNode) bool {
		n := t.Node(b.ID)
		return n != nil && n.Status != coord.NodeInactive && n.Address() == b.Address()
	})
}
