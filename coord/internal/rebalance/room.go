package rebalance

import (
	"context"
	"fmt"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/internal/topology"
)

// disk is what a node has reported about its disk.
type disk struct {
	coord.DiskSpace
	full  bool
	bytes int64 // bytes is the size of the node's keys and values before compression.
}

func diskOf(who *coord.NodeDescription) disk {
	return disk{DiskSpace: who.Space, full: who.DiskFull, bytes: who.Bytes}
}

// room returns how many bytes a copy may still write to a known disk. It is negative if the copy must pause.
//
// A copy leaves headroom above the reserve, for clients and compactions. The headroom follows the node's own data, and
// not the size of the disk, which other programs may have filled. For relief, see disks.relievedBy.
func (d disk) room(relief bool) int64 {
	headroom := max(d.Reserve/2, min(d.bytes, d.Used)/20)
	if relief {
		headroom = d.Reserve / 8
	}
	return d.Free - d.Reserve - headroom
}

// short reports whether a copy to the disk must pause.
func (d disk) short(relief bool) bool { return d.full || (d.Known() && d.room(relief) < 0) }

// grown returns the disk with more data, or with less.
func (d disk) grown(by size) disk {
	d.Used += by.onDisk
	d.Free -= by.onDisk
	d.bytes += by.bytes
	return d
}

// disks maps the ids of the nodes that have responded to their disks.
type disks map[string]disk

// askDisks asks nodes for their disks, and leaves out those that are down or silent.
func askDisks(ctx context.Context, peers []*cluster.Peer) disks {
	described, errs := cluster.AskEnough(ctx, peers, cluster.AtLeast(0), protocol.MaintenanceStragglerWait,
		func(ctx context.Context, p *cluster.Peer) (coord.NodeDescription, error) { return p.Describe(ctx) })
	all := disks{}
	for i, p := range peers {
		if errs[i] == nil {
			all[p.Node.ID] = diskOf(&described[i])
		}
	}
	return all
}

// relievedBy reports whether a migration fills a new disk while another disk is short of room. The new disk then needs
// less headroom. Otherwise a full cluster could not grow by a disk of the same size.
func (all disks) relievedBy(m *coord.Migration) bool {
	if !fillsNewDisk(m) {
		return false
	}
	for id, d := range all {
		if id != m.Node && d.short(false) {
			return true
		}
	}
	return false
}

func fillsNewDisk(m *coord.Migration) bool {
	return m.Kind == coord.MigrationAdd || m.Kind == coord.MigrationReplace
}

// lackOfRoom says what an operator can do about a migration that waits for room on a node.
func lackOfRoom(m *coord.Migration, node string) string {
	text := fmt.Sprintf("node %s has too little free disk space; enlarge its disk or free some space,"+
		" and the migration continues by itself", node)
	switch {
	case m.Kind == coord.MigrationReplace:
		return text + "; or start " + node + " on a larger, empty disk"
	case topology.Rebuilds(m):
		return text + "; or add a storage node"
	}
	return text + "; or run: coordinator migration cancel " + m.ID
}
