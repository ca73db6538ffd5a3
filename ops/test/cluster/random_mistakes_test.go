package cluster_test

import (
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// startBeside sometimes starts a process of a staging cluster, which runs through the faults of a round.
func (n *nemesis) startBeside() (undo func()) {
	c := n.c
	kind := n.slips.IntN(8)
	if kind > 2 {
		return func() {}
	}
	host := fmt.Sprint("staging-", n.slips.Uint32())
	setup := cluster.Setup{Coordinator: c.SpareCoordinator(host), Store: c.Metadata}
	for _, member := range c.Members() {
		id := member.ID
		disk := cluster.EmptyDisk()
		switch kind {
		case 0:
			id = "staging-" + id
		case 1:
			disk = member.CopyDisk()
		}
		setup.Blocks = append(setup.Blocks, c.SpareNode(id, host+"-"+id, disk))
	}
	if kind == 1 {
		setup.Store = c.NewStore(c.EmptyDump())
	}
	setup.Node = setup.Blocks[n.slips.IntN(len(setup.Blocks))]
	started := c.Boot(setup)
	return func() {
		if started.Err() == nil {
			c.Errorf("%s has joined", host)
		}
		started.Kill()
	}
}

// misconfigure sometimes restarts members with a mistake, and undoes it. No node may be replaced.
func (n *nemesis) misconfigure() {
	c := n.c
	kind := n.slips.IntN(8)
	if kind > 1 {
		return
	}
	before := c.Topology()
	members := c.Members()
	co := c.Coordinators[n.slips.IntN(len(c.Coordinators))]
	setup := cluster.Setup{Coordinator: co, Store: c.Metadata, Blocks: members}
	unmounted := map[*cluster.Node]cluster.Snapshot{}
	co.Crash()
	if kind == 0 {
		c.Logf("%s gets the address of an empty database", co.ID)
		setup.Store = c.NewStore(c.EmptyDump())
	} else {
		c.Logf("no volume is mounted")
		for _, member := range members {
			member.Crash()
			unmounted[member] = member.CopyDisk()
			member.LoseDisk()
		}
		setup.Node = members[0]
		setup.Node.Crash()
	}
	started := c.Boot(setup)
	time.Sleep(3 * time.Second)
	started.Kill()
	for member, disk := range unmounted {
		member.Revert(disk)
	}
	co.Start()
	n.settle()
	c.Until("no replacement is left", func() bool {
		now := c.Topology()
		return !now.Rebuilding(members[0].ID)
	})
	identity := func(t coord.Topology) string { return t.Store + " " + t.Nodes[0].UUID }
	expect(c, "the store and the first disk", identity(c.Topology()), identity(before))
}
