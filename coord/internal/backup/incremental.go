package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/ring"
)

// An incremental export must find every version that became a key's newest version after the previous backup
// had read the key. Timestamps cannot tell: a hint, a repair or a failed write can bring an old version much
// later. So the criterion is when each storage node stored a version, by the node's own clock.
//
// The export misses nothing. After taking the mark (a reading of each node's clock), the previous backup saw a
// majority of the key's replicas without the version. If a majority holds the version now, some replica of the
// earlier majority has stored the version since. If that replica does not respond now, another replica of the
// earlier majority responds, and differs from the holders of the version. So while nodes are missing, keys
// whose replicas differ are exported too.
//
// The argument needs the same replicas at both times, and the tombstones of all keys that were
// deleted in between. Otherwise the backup must be full.

// An incremental backup needs a previous backup that is younger than the tombstone grace period minus graceMargin.
// The margin covers the differences between the clocks of the cluster.
const graceMargin = time.Minute

// BeginBackup records each node's last write in a coord.BackupMark, on which a later incremental backup can be based.
// Call BeginBackup before the first Export. If previous is the mark of an earlier backup, the result says whether an
// export since that mark contains all changes. Call BeginBackup again after the export to confirm that answer.
func (s *Service) BeginBackup(ctx context.Context, previous *coord.BackupMark) (coord.BackupStart, error) {
	if err := s.cluster.InFlight.Begin(); err != nil {
		return coord.BackupStart{}, err
	}
	defer s.cluster.InFlight.End()
	for ends := time.Now().Add(protocol.RequestStragglerWait); ; {
		v := s.cluster.View()
		if err := v.CheckNodes(); err != nil {
			return coord.BackupStart{}, err
		}
		start := coord.BackupStart{
			Cluster: v.Topology.Cluster,
			Mark:    coord.BackupMark{At: s.cluster.Clock.Wall(), Epoch: v.Topology.Epoch, Nodes: make(map[string]coord.Moment, len(v.Members))},
			Full:    s.fullReason(v, previous),
		}
		majority := cluster.AtLeast(coord.Majority(len(v.Members)))
		pages, errs := cluster.AskEnough(ctx, v.Members, majority, protocol.RequestStragglerWait, func(ctx context.Context, p *cluster.Peer) (coord.ScanPage, error) {
			return p.Scan(ctx, coord.ScanRequest{Epoch: v.Topology.Epoch, Span: ring.Span{}, Limit: 1})
		})
		stale := (*coord.StaleRingError)(nil)
		for i, err := range errs {
			if uuid := v.Members[i].Node.UUID; err == nil && uuid != "" {
				start.Mark.Nodes[uuid] = pages[i].At
			} else if errors.As(err, &stale) {
				if err := s.cluster.LearnRing(ctx, stale.Epoch); err != nil {
					return coord.BackupStart{}, err
				}
				break
			}
		}
		if stale != nil {
			continue
		}
		// At the time limit, BeginBackup does without the missing nodes, which slows the next incremental backup.
		if len(start.Mark.Nodes) == len(v.Members) || time.Now().After(ends) {
			return start, nil
		}
		if !backoff.Sleep(ctx, protocol.PollMax) {
			return coord.BackupStart{}, cluster.AbandonError(ctx)
		}
	}
}

// fullReason returns why an incremental backup cannot be based on previous, or "" if nothing requires a full backup.
func (s *Service) fullReason(v *cluster.View, previous *coord.BackupMark) string {
	if previous == nil {
		return ""
	}
	age, most := s.cluster.Clock.Wall().Sub(previous.At), s.options.TombstoneGrace-graceMargin
	switch {
	case age > most:
		return fmt.Sprintf("the previous backup began %v ago, and deleted keys are remembered for %v (tombstone_grace)",
			age.Round(time.Second), s.options.TombstoneGrace)
	case age < -graceMargin:
		return fmt.Sprintf("the previous backup began %v ahead of the cluster's clock", -age.Round(time.Second))
	case !sameDisks(v, previous):
		return "the previous backup is of other storage nodes"
	case !unmoved(v, previous):
		return "storage nodes or replication factors have changed since the previous backup, or are changing"
	}
	return ""
}

// unmoved reports whether no epoch has begun since the backup that took mark, and no migration is running. Then all
// keys have the same replicas as in that backup, and no operator has accepted a disk restored from an old copy.
func unmoved(v *cluster.View, mark *coord.BackupMark) bool {
	return mark.Epoch == v.Topology.Epoch && v.Migration == nil
}

// sameDisks reports whether all disks that an earlier backup recorded in mark still belong to members.
// Otherwise that backup may even be another cluster's.
func sameDisks(v *cluster.View, mark *coord.BackupMark) bool {
	for uuid := range mark.Nodes {
		if !slices.ContainsFunc(v.Members, func(p *cluster.Peer) bool { return p.Node.UUID == uuid }) {
			return false
		}
	}
	return true
}

// list returns the next keys to export.
func (x *export) list(ctx context.Context, v *cluster.View, tenant *coord.Tenant) (found []cluster.FoundKey, next *coord.Position, err error) {
	req := coord.ScanRequest{Epoch: v.Topology.Epoch, Span: ring.Everything(), Keyspace: x.Keyspace, After: x.After, Limit: x.limit}
	if x.salvage != nil {
		return x.salvage.list(ctx, v, tenant, req)
	}
	req.ValueBytes = exportBytes
	// since stays nil, and all keys are listed, for a full export, during a migration, or if the epoch or the disks
	// have changed since the previous backup.
	var since map[string]coord.Moment
	if x.Since != nil && sameDisks(v, x.Since) && unmoved(v, x.Since) {
		since = x.Since.Nodes
	}
	for {
		req.Unchanged = x.partial
		responses, err := cluster.ScanMembers(ctx, v, tenant, req, since)
		if err != nil {
			return nil, nil, err
		}
		marked := slices.DeleteFunc(slices.Clone(responses), func(a cluster.ScanResponse) bool { return since[a.Peer.Node.UUID] == (coord.Moment{}) })
		if since != nil && !x.partial && len(marked) < len(v.Members) {
			x.partial = true // A node is missing, so later scans also list unchanged keys, to compare their replicas.
			continue
		}
		if since == nil || !x.partial || v.Gap(tenant.ReplicationFactor, marked) != nil {
			found, next = cluster.MergeScans(responses)
			return found, next, nil
		}
		found, next = cluster.MergeScans(marked)
		return slices.DeleteFunc(found, func(k cluster.FoundKey) bool { return !k.Changed && !differs(&k, v, tenant, marked) }), next, nil
	}
}

// differs reports whether replicas of the key that responded hold different versions.
func differs(k *cluster.FoundKey, v *cluster.View, tenant *coord.Tenant, responses []cluster.ScanResponse) bool {
	var p cluster.Placement
	v.Place(&p, tenant.Keyspace, k.Token, tenant.ReplicationFactor)
	return slices.ContainsFunc(responses, func(a cluster.ScanResponse) bool { return p.IsCurrent(a.Peer) && !cluster.Contains(k.Holders, a.Peer) })
}
