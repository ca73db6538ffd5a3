package pebble

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/backends/pebble/internal/expiry"
	"github.com/pairdb/coordinator/backends/pebble/internal/reporting"
	"github.com/pairdb/coordinator/backends/pebble/internal/secondary"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/collect"
	"github.com/pairdb/coordinator/coord/keyname"
)

// execute opens the snapshot of a reading, has read make the report, and then walks for one budget.
func (n *Node) execute(
	ctx context.Context, h coord.Header, req *coord.ReportRequest, read func(), report *coord.Report,
) error {
	if err := n.loadLocks(ctx); err != nil {
		return err
	}
	open := func() error {
		v, err := n.openView(req)
		if err != nil {
			return err
		}
		defer n.views.release(v)

		// The report must follow the snapshot, or that could have a change which the report lacks.
		read()
		if reporting.IsLong(report) {
			req.Walk = new(*req.Walk)
			req.Walk.Budget = coord.Work{}
		}
		if err := n.walkFirst(ctx, v, req, &report.Walked); err != nil {
			return err
		}
		dropLocksBeyond(report, req)
		return nil
	}
	if req.Walk.Budget.Names > 0 {
		return n.inSlot(ctx, req.Keyspace, h, open)
	}

	return n.withoutSlot(open)
}

// withoutSlot is inSlot for a short read, which writers may be waiting for.
func (n *Node) withoutSlot(read func() error) error {
	n.content.RLock()
	defer n.content.RUnlock()
	n.db.closing.RLock()
	defer n.db.closing.RUnlock()
	if err := n.Unavailable(); err != nil {
		return err
	}

	err := read()
	if err != nil && !errors.Is(err, coord.ErrReplicaUnavailable) {
		return fmt.Errorf("%w: %w", coord.ErrReplicaUnavailable, err)
	}
	return err
}

// openView opens the view for a request. It fails with coord.ErrIndexIncomplete if the node could not walk it.
func (n *Node) openView(req *coord.ReportRequest) (v *view, err error) {
	rows := &req.Ranges[0]
	switch {
	case rows.Index != 0:
		var index *secondary.Instant
		index, err = n.secondary.Capture(rows.Index, req.Keyspace, func() { v = n.views.open(req.Keyspace) })
		if err != nil {
			return nil, err
		}
		v.index = index
	case len(rows.Keys) == 0 && !rows.AllDatabases && !n.names.Complete():
		return nil, coord.ErrIndexIncomplete
	default:
		around := n.gaps.usable(req.Keyspace, n.opts.Wall)
		v = n.views.open(req.Keyspace)
		v.nameGaps = around
	}
	v.division = req.Division
	return v, nil
}

// walkFirst makes the first walk of a view, and keeps the view if the coordinator may need more of it.
func (n *Node) walkFirst(ctx context.Context, v *view, req *coord.ReportRequest, out *coord.Walked) (err error) {
	walk := req.Walk
	rows := req.Ranges[0]
	if v.index != nil {
		if err := n.noteOpaque(v, &rows, walk, out); err != nil {
			return err
		}
	}
	if walk.Budget.Names > 0 && !out.HasCrowded {
		if err := n.walk(ctx, v, rows, req.Reverse, walk, out); err != nil {
			return err
		}
	}
	if v.index != nil {
		v.index.Keep()
	}

	// The coordinator settles expiries before the reading is final, while its claim may still hold back the writers.
	for i := range req.Ranges {
		if i > 0 || !out.Complete {
			if err := n.listExpired(v, &req.Ranges[i], walk, out); err != nil {
				return err
			}
		}
	}

	lacksValue := func(m coord.Match) bool { return !m.Valued && walk.Shows(&m, rows.Prefix) }
	if walk.Keeps || !out.Complete || out.HasMarks || slices.ContainsFunc(out.Matches, lacksValue) {
		out.Snapshot, err = n.views.keep(v)
	}
	return err
}

// noteOpaque sets Walked.HasCrowded and Walked.HasMarks.
func (n *Node) noteOpaque(v *view, rows *coord.Rows, walk *coord.Walk, out *coord.Walked) (err error) {
	if v.index.MayBeCrowded {
		if out.HasCrowded, err = v.index.HasOpaque(v.snapshot, rows); err != nil {
			return err
		}
	}
	if walk.SeeksMarks {
		out.HasMarks, err = v.index.HasMarks(v.snapshot, rows)
	}
	return err
}

// dropLocksBeyond spares the coordinator the locks on names that a complete walk has not reached.
func dropLocksBeyond(report *coord.Report, req *coord.ReportRequest) {
	walked := &report.Walked
	if len(req.Ranges) > 1 || req.Ranges[0].Index != 0 || !walked.Complete || walked.Ended {
		return
	}
	report.Locks = slices.DeleteFunc(report.Locks, func(l coord.LockedVersion) bool {
		return collect.Compare(l.Key, walked.Last, req.Reverse) > 0
	})
}

const (
	// listExpired passes at most so many entries of all tenants, before and after the reading's time.
	maxExpiredVisits, maxExpiringVisits = 32 << 10, 256
	// maxExpiredBytes limits Walked.Expired.
	maxExpiredBytes = 1 << 20
	// expiredBytes is about the size of a coord.ExpiredVersion in a response, without its key.
	expiredBytes = 48
)

// listExpired adds the latest expired versions of some rows to out, without a walk, and sets its NextExpiry.
// The walks will list any that it leaves out.
func (n *Node) listExpired(v *view, rows *coord.Rows, walk *coord.Walk, out *coord.Walked) error {
	if n.records.unindexed.Load() {
		out.NextExpiry = walk.At + 1 // The index of expiries is being built.
		return nil
	}
	if n.expiries.Last() < 0 {
		return nil
	}
	share := coord.Share{Division: v.division, Parts: walk.Executes}
	selects := func(key *coord.Position) bool {
		return key.Keyspace == v.keyspace && keyname.Selects(rows, key.Key) && share.Has(key.Token)
	}
	now := expiry.After(time.Unix(0, walk.At))

	visits := 0
	err := expiry.Walk(v.snapshot, now, false, func(p expiry.Position) (more bool, _ error) {
		visits++
		more = visits < maxExpiringVisits && !selects(&p.Key)
		if !more {
			out.NextExpiry = min(p.At, cmp.Or(out.NextExpiry, p.At))
		}
		return more, nil
	})
	if err != nil {
		return err
	}

	visits = 0
	bytes := 0
	var buffer []byte
	return expiry.Walk(v.snapshot, now, true, func(p expiry.Position) (more bool, _ error) {
		visits++
		if selects(&p.Key) {
			rec, err := n.records.recordIn(v, &p.Key, &buffer)
			if err != nil {
				return false, err
			}
			if rec.head.Expires == p.At {
				out.Expired = append(out.Expired, expiredVersion(p.Key, &rec.head))
			}
			out.Work.Names++
			bytes += expiredBytes + len(p.Key.Key)
		}
		return visits < maxExpiredVisits && bytes < maxExpiredBytes, nil
	})
}

func expiredVersion(key coord.Position, h *coord.Head) coord.ExpiredVersion {
	return coord.ExpiredVersion{
		Position: key, Sum: coord.VersionChecksum(key.Key, h), Value: coord.ValueID(h),
		Expires: h.Expires, Stripped: h.Stripped,
	}
}

var errViewLost = fmt.Errorf("%w: %w", coord.ErrReplicaUnavailable, coord.ErrSnapshotLost)

// walkOn serves a coord.WalkRequest.
func (n *Node) walkOn(ctx context.Context, h coord.Header, req *coord.WalkRequest) (out coord.Walked, _ error) {
	v := n.views.use(req.Snapshot)
	if v == nil {
		return out, errViewLost
	}
	defer n.views.release(v)
	if req.Rows.Keyspace != v.keyspace || (req.Rows.Index != 0 && (v.index == nil || v.index.ID() != req.Rows.Index)) {
		return out, fmt.Errorf("%w: %w: the snapshot has other rows", coord.ErrReplicaRejected, coord.ErrInvalidRequest)
	}

	err := n.inSlot(ctx, v.keyspace, h, func() error {
		if v.lost.Load() {
			return coord.ErrSnapshotLost
		}
		return n.walk(ctx, v, req.Rows, req.Reverse, &req.Walk, &out)
	})
	return out, err
}
