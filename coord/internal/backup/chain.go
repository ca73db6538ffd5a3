package backup

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// An incremental backup must have every key whose highest version differs between two snapshots. Timestamps cannot
// tell, because a hint, a repair or a failed write can bring an old version much later. So a node lists the keys that
// the node has stored since its mark. A node also lists its locked keys, because a commit changes only the record.
//
// The listing misses nothing under three conditions:
//
//   - The previous backup has seen the node's whole snapshot. EndBackup gives a mark only to such nodes.
//   - The node's disk has continued from that snapshot, and still has every tombstone since. The node itself confirms
//     that (coord.Lineage), so no setting and no clock has to be trusted.
//   - The nodes with such a mark cover the ring, and keys have the same replicas as before.
//
// Only the nodes whose snapshots had a key know that its placeholder (coord.IsPlaceholder) counts as a tombstone. While
// all of those are away, the chain does rely on tombstone_grace not having been raised since the previous backup.

// graceMargin covers the differences between the clocks of the cluster, when the age of a backup is judged.
const graceMargin = time.Minute

// EndBackup closes a snapshot, and returns the mark on which the next incremental backup can build. The argument
// missing has the ids from coord.ExportPage.Missing of all exports. EndBackup can be repeated. A node that does not
// respond only gets no mark.
func (s *Service) EndBackup(ctx context.Context, snapshot *coord.Snapshot, missing []string) (coord.BackupMark, error) {
	if err := s.cluster.InFlight.Begin(); err != nil {
		return coord.BackupMark{}, err
	}
	defer s.cluster.InFlight.End()
	v := s.cluster.View()
	if err := checkCluster(v, snapshot.Cluster); err != nil {
		return coord.BackupMark{}, err
	}

	// A node gets a mark only if the backup has read all its changes. The next backup asks the node only for what
	// follows the mark, and so would never see the rest.
	missing = slices.Concat(missing, unconfirmed(snapshot))
	mark := snapshot.BackupMark
	nodes := slices.DeleteFunc(v.AllPeers(), func(p *cluster.Peer) bool {
		return nodeMark(&mark, p).Snapshot == 0
	})
	whole := func(p *cluster.Peer) bool { return !slices.Contains(missing, p.Node.ID) }

	bounded, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	defer cancel()
	_, errs := cluster.AskEnough(bounded, nodes, cluster.AtLeast(len(nodes)-1), protocol.RequestStragglerWait,
		func(ctx context.Context, p *cluster.Peer) (coord.Done, error) {
			req := coord.CloseSnapshotRequest{Mark: nodeMark(&snapshot.BackupMark, p), Remember: whole(p)}
			return cluster.Ask(ctx, v, p, req)
		})

	mark.Nodes = map[string]coord.Moment{}
	for _, p := range cluster.Succeeded(nodes, errs) {
		if whole(p) {
			mark.Nodes[p.Node.ID] = snapshot.Nodes[p.Node.ID]
		}
	}
	return mark, nil
}

// nodeMark returns a node's part of a mark, or zero if the mark is nil or lacks the node.
func nodeMark(m *coord.BackupMark, p *cluster.Peer) coord.NodeMark {
	if m == nil || m.Nodes[p.Node.ID] == (coord.Moment{}) {
		return coord.NodeMark{}
	}
	return coord.NodeMark{Snapshot: m.Snapshot, At: m.Nodes[p.Node.ID]}
}

// base returns the part of the previous mark that the nodes have confirmed, or else why the backup must be full.
// Both results are zero if previous is nil.
func (c *cut) base(previous *coord.BackupMark, grace time.Duration) (_ *coord.BackupMark, full string) {
	if previous == nil {
		return nil, ""
	}
	if reason := c.unfit(previous, c.At, grace); reason != "" {
		return nil, reason
	}

	base := *previous
	base.Nodes = map[string]coord.Moment{}
	var confirmed []*cluster.Peer
	full = "too few storage nodes have taken part in both this backup and the previous one"
	for i, p := range c.asked {
		switch mark := nodeMark(previous, p); {
		case c.errs[i] != nil || mark.Snapshot == 0:
		case c.deltas[i].Lineage == coord.LineageIntact:
			base.Nodes[p.Node.ID] = mark.At
			confirmed = append(confirmed, p)
		case c.deltas[i].Lineage == coord.LineageCollected:
			// The other nodes cannot stand in: this may be the only one that knew that a backup needs a placeholder.
			return nil, fmt.Sprintf(
				"storage node %s has forgotten keys that were deleted after the previous backup (tombstone_grace)",
				p.Node.ID)
		default:
			full = fmt.Sprintf("the previous backup is not from the past of storage node %s: "+
				"its disk has gone back or was damaged, or the backup is of a clone", p.Node.ID)
		}
	}

	// Only the confirmed nodes can list what has changed. Unless they include a member of every quorum, the backup
	// could miss an acknowledged write.
	if !c.covers(confirmed) {
		return nil, full
	}
	return &base, ""
}

// unfit returns why a backup cannot build on a mark, whatever the nodes say, or "".
func (c *cut) unfit(previous *coord.BackupMark, now time.Time, grace time.Duration) string {
	switch age := now.Sub(previous.At); {
	case previous.Snapshot == 0:
		return "the previous backup is not of one moment"
	case age > grace-graceMargin:
		return fmt.Sprintf("the previous backup began %v ago, and deleted keys are remembered for %v (tombstone_grace)",
			age.Round(time.Second), grace)
	case age < -graceMargin:
		return fmt.Sprintf("the previous backup began %v ahead of the cluster's clock", -age.Round(time.Second))
	case previous.Epoch != c.view.Topology.Epoch || c.view.Migration != nil:
		return "storage nodes or replication factors have changed since the previous backup, or are changing"
	}
	return ""
}
