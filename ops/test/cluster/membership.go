package cluster

import (
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// Topology returns the topology that the metadata store holds.
func (c *Cluster) Topology() coord.Topology {
	t, err := c.Metadata.Topology(c.ctx)
	c.Must(err)
	return t
}

// Members returns the storage nodes that are registered in the topology.
func (c *Cluster) Members() (members []*Node) {
	for _, n := range c.Topology().Nodes {
		members = append(members, c.Node(n.ID))
	}
	return members
}

// Refresh makes every running coordinator read the topology.
func (c *Cluster) Refresh() {
	for _, co := range c.Coordinators {
		if p := co.running.Load(); p != nil {
			c.Must(p.engine.Cluster.Refresh(c.ctx))
		}
	}
}

// Registration returns the node as an operator would register it.
func (n *Node) Registration() coord.StorageNode {
	r := coord.StorageNode{ID: n.ID, Host: n.host, Port: 1, VirtualNodes: n.VirtualNodes, Zone: n.Zone}
	if n.beside != nil {
		r.Host = n.beside.host
		r.Port = 1 + slices.Index(n.cluster.Nodes(), n)
	}
	return r
}

// Add starts to add a node, or to rebuild a member that has lost its disk.
func (c *Cluster) Add(n *Node) coord.Migration {
	return c.change("add "+n.ID, func() (coord.Migration, error) {
		return c.Engine().Members.AddNode(c.ctx, n.Registration())
	})
}

// Remove starts to remove a member.
func (c *Cluster) Remove(n *Node, how coord.Removal) coord.Migration {
	return c.change(fmt.Sprintf("remove %s %+v", n.ID, how), func() (coord.Migration, error) {
		return c.Engine().Members.RemoveNode(c.ctx, n.ID, how)
	})
}

// Resize starts to change the replication factor of Tenant.
func (c *Cluster) Resize(replicationFactor int) coord.Migration {
	return c.change(fmt.Sprint("set the replication factor to ", replicationFactor), func() (coord.Migration, error) {
		_, m, err := c.Engine().Members.SetReplicationFactor(c.ctx, Tenant, replicationFactor)
		return m, err
	})
}

// Regroup starts to regroup the members, and to apply their zones. The migration has no id if nothing would change.
func (c *Cluster) Regroup() coord.Migration {
	return c.change("regroup", func() (coord.Migration, error) { return c.Engine().Members.ApplyZones(c.ctx) })
}

// Groups returns the ids of the members, by the name of their group. Without groups, the only name is empty.
func (c *Cluster) Groups() map[string][]string {
	groups := map[string][]string{}
	t := c.Topology()
	for _, n := range t.RingNodes() {
		groups[n.Group] = append(groups[n.Group], n.ID)
	}
	return groups
}

// change submits a topology change. Other coordinators are not told, so they
// keep using the old ring until they learn of the new one.
func (c *Cluster) change(what string, submit func() (coord.Migration, error)) coord.Migration {
	c.Logf("%s", what)
	c.Must(c.Engine().Cluster.Refresh(c.ctx))
	m, err := submit()
	if err != nil {
		c.Fatalf("%s: %v", what, err)
	}
	return m
}

// Await waits until a migration has completed. It returns at once if m has no id.
func (c *Cluster) Await(m coord.Migration) { c.AwaitStatus(m, coord.MigrationCompleted) }

// AwaitStatus waits until a migration has a status, and Engine knows the ring
// that goes with it.
func (c *Cluster) AwaitStatus(m coord.Migration, want coord.MigrationStatus) {
	if m.ID == "" {
		return
	}
	c.Eventually(fmt.Sprintf("migration (%s %s) is %s", m.Kind, m.Node, want), func() error {
		state, err := c.Engine().Members.Migration(c.ctx, m.ID)
		if err == nil && state.Status != want {
			err = fmt.Errorf("it is %s: %s%s", state.Status, state.Waiting, state.Error)
		}
		if err != nil {
			return err
		}
		return c.Engine().Cluster.Refresh(c.ctx)
	})
	c.Logf("migration (%s %s) is %s", m.Kind, m.Node, want)
}

// AwaitRebuild waits until the cluster has replaced the older disk that a node
// was just reverted to. Before is the node's registration before Node.Revert.
func (c *Cluster) AwaitRebuild(before coord.StorageNode) {
	c.Until(before.ID+" is rebuilt", func() bool {
		t := c.Topology()
		return t.Node(before.ID).UUID != before.UUID && migrating(&t) == nil
	})
}
