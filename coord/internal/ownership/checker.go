package ownership

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/witness"
	"github.com/pairdb/coordinator/coord/panics"
)

const (
	// timeout limits a visit to a node, and a read of the store's topology.
	timeout       = 2 * time.Second
	heartbeatPoll = 5 * time.Millisecond

	stagingAdvice = "for a staging copy, start a new cluster with empty directories and its own database," +
		" and fill it with: coordinator backup, coordinator restore"
)

// Store is the part of the metadata store that a Checker uses.
type Store interface {
	witness.Store
	Topology(ctx context.Context) (coord.Topology, error)
}

// Checker makes the checks of one process. It changes no node and no topology, and is safe for concurrent use.
type Checker struct {
	Store    Store
	Connect  func(coord.StorageNode) (coord.Replica, error)
	Supports coord.ClusterVersions
	Blocks   []coord.StorageNode // Blocks are the storage nodes of the configuration.
	NodeID   func() string       // NodeID returns the coordinator's node id, which is empty before the start.
}

// contact is the result of a visit to a node's address. Only the address is set if nothing has responded.
type contact struct {
	coord.NodeDescription
	address     string
	incarnation uint64
}

func (c contact) responded() bool { return c.UUID != "" }

// has reports whether the process at the address runs on the disk with the UUID.
func (c contact) has(uuid string) bool { return c.responded() && c.UUID == uuid }

// visit asks whoever is at a node's address, on a new connection.
func (c *Checker) visit(ctx context.Context, n coord.StorageNode) contact {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	found := contact{address: n.Address()}
	replica, err := c.Connect(coord.StorageNode{ID: n.ID, Host: n.Host, Port: n.Port})
	if err != nil {
		return found
	}
	defer replica.Close()
	who, err := coord.Describe(ctx, replica)
	if err != nil {
		return found
	}
	// The first heartbeat may come after the description, and never comes from a node with another id.
	for who.ID == n.ID && replica.Heartbeat().Incarnation == 0 && ctx.Err() == nil {
		backoff.Sleep(ctx, heartbeatPoll)
	}
	found.NodeDescription = who
	found.incarnation = replica.Heartbeat().Incarnation
	return found
}

// visitAll visits the nodes concurrently, and returns the contacts in the same order.
func (c *Checker) visitAll(ctx context.Context, nodes []coord.StorageNode) []contact {
	contacts := make([]contact, len(nodes))
	var visits panics.Group
	for i, n := range nodes {
		visits.Go(func() { contacts[i] = c.visit(ctx, n) })
	}
	visits.Wait()
	return contacts
}

// responding returns the contacts of the nodes that respond at their registered addresses, with their registered disks.
func (c *Checker) responding(ctx context.Context, nodes []coord.StorageNode) (found []contact) {
	for i, at := range c.visitAll(ctx, nodes) {
		if at.has(nodes[i].UUID) {
			found = append(found, at)
		}
	}
	return found
}

func without(nodes []coord.StorageNode, id string) []coord.StorageNode {
	return slices.DeleteFunc(slices.Clone(nodes), func(n coord.StorageNode) bool { return n.ID == id })
}

// refuse returns a coord.ErrWrongCluster that says what disagrees and what to do.
func refuse(format string, args ...any) error {
	return fmt.Errorf("%w: %s; %s", coord.ErrWrongCluster, fmt.Sprintf(format, args...), stagingAdvice)
}

func refuseCopy(id, original string) error {
	return refuse("this disk of storage node %s is a copy, because the original responds at %s;"+
		" to move a node, stop it before you copy its disk", id, original)
}
