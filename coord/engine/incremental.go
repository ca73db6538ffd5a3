package engine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// An incremental export must find every version that became the newest one after the
// previous backup had read its key. Timestamps do not tell: a hint, a repair or a failed
// write can bring an old version much later. So the criterion is when the storage nodes
// stored a version, each by its own clock.
//
// It misses nothing, because the previous backup saw a majority of the key's replicas
// without the version, after it had taken its mark. For the version to be held by a
// majority now, one of those replicas must have stored it since. If that replica does not
// answer now, another one of them does, and differs from those that hold the version. So
// while nodes are missing, keys whose replicas differ are exported too.
//
// This needs the same replicas at both times, and the tombstones of all keys that were
// deleted in between. Otherwise the backup must be full.

// graceMargin is how long before the end of the grace period tombstones are no longer
// relied on. It covers the differences between the clocks of the cluster.
const graceMargin = time.Minute

// BeginBackup takes the mark for the next backup. It must be called before the
// first Export. If previous is the mark of an earlier backup, the result says whether an
// export since then contains everything that has changed. To be sure of that for an
// export that has ended, call BeginBackup again.
func (c *Coordinator) BeginBackup(ctx context.Context, previous *coord.BackupMark) (coord.BackupStart, error) {
	if err := c.begin(); err != nil {
		return coord.BackupStart{}, err
	}
	defer c.ended()
	for ends := time.Now().Add(patienceLimit); ; {
		v := c.view.Load()
		start := coord.BackupStart{
			Mark: coord.BackupMark{At: c.wall(), Epoch: v.topology.Epoch, Nodes: make(map[string]coord.Moment, len(v.members))},
			Full: c.fullReason(v, previous),
		}
		pages, errs := askEach(v.members, func(p *peer) (coord.ScanPage, error) {
			return p.scan(ctx, coord.ScanRequest{Epoch: v.topology.Epoch, Span: ring.Span{}, Limit: 1})
		})
		stale := (*coord.StaleRingError)(nil)
		for i, err := range errs {
			if uuid := v.members[i].node.UUID; err == nil && uuid != "" {
				start.Mark.Nodes[uuid] = pages[i].At
			} else if errors.As(err, &stale) {
				if err := c.learnRing(ctx, stale.Epoch); err != nil {
					return coord.BackupStart{}, err
				}
				break
			}
		}
		if stale != nil {
			continue
		}
		// The next backup can do without the marks of a few nodes, but is slower then.
		if len(start.Mark.Nodes) == len(v.members) || time.Now().After(ends) {
			return start, nil
		}
		select {
		case <-time.After(lookMax):
		case <-ctx.Done():
			return coord.BackupStart{}, abandonError(ctx)
		}
	}
}

// fullReason returns why a backup cannot be based on the one with the given mark.
func (c *Coordinator) fullReason(v *view, previous *coord.BackupMark) string {
	if previous == nil {
		return ""
	}
	age, most := c.wall().Sub(previous.At), c.options.TombstoneGrace-graceMargin
	switch {
	case age > most:
		return fmt.Sprintf("the previous backup began %v ago, and deleted keys are remembered for %v (tombstone_grace)",
			age.Round(time.Second), c.options.TombstoneGrace)
	case age < -graceMargin:
		return fmt.Sprintf("the previous backup began %v ahead of the cluster's clock", -age.Round(time.Second))
	case !sameDisks(v, previous):
		return "the previous backup is of other storage nodes"
	case !unmoved(v, previous):
		return "storage nodes or replication factors have changed since the previous backup, or are changing"
	}
	return ""
}

// unmoved reports whether all keys have the same replicas as at a mark, and none has
// continued with an older disk.
func unmoved(v *view, mark *coord.BackupMark) bool {
	return mark.Epoch == v.topology.Epoch && v.change == nil
}

// sameDisks reports whether all disks of a mark are members. Otherwise it may even be that of
// another cluster.
func sameDisks(v *view, mark *coord.BackupMark) bool {
	for uuid := range mark.Nodes {
		if !slices.ContainsFunc(v.members, func(p *peer) bool { return p.node.UUID == uuid }) {
			return false
		}
	}
	return true
}

// list returns the next keys to export.
func (x *export) list(ctx context.Context, v *view, tenant *coord.Tenant) (found []foundKey, next *coord.Position, err error) {
	var since map[string]coord.Moment // nil: list everything
	if x.Since != nil && sameDisks(v, x.Since) && unmoved(v, x.Since) {
		since = x.Since.Nodes
	}
	for {
		answers, err := scanMembers(ctx, v, tenant, coord.ScanRequest{
			Epoch: v.topology.Epoch, Span: ring.Everything(), Keyspace: x.Keyspace, After: x.After, Limit: x.limit, Unchanged: x.partial,
		}, since)
		if err != nil {
			return nil, nil, err
		}
		marked := slices.DeleteFunc(slices.Clone(answers), func(a scanAnswer) bool { return since[a.peer.node.UUID] == (coord.Moment{}) })
		if since != nil && !x.partial && len(marked) < len(v.members) {
			x.partial = true // list unchanged keys too, for the rest of the export
			continue
		}
		if since == nil || !x.partial || v.gap(tenant.ReplicationFactor, marked) != nil {
			found, next = mergeScans(answers)
			return found, next, nil
		}
		found, next = mergeScans(marked)
		return slices.DeleteFunc(found, func(k foundKey) bool { return !k.changed && !k.differs(v, tenant, marked) }), next, nil
	}
}

// differs reports whether replicas of the key that answered hold different versions.
func (k *foundKey) differs(v *view, tenant *coord.Tenant, answers []scanAnswer) bool {
	var p placement
	v.place(&p, tenant.Keyspace, k.Token, tenant.ReplicationFactor)
	return slices.ContainsFunc(answers, func(a scanAnswer) bool { return p.isOld(a.peer) && !contains(k.holders, a.peer) })
}
