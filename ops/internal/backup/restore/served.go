package restore

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord/headcodec"
	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/human"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// A tenant that an earlier restore has filled may have served clients since. If it has had all of the backup before,
// their writes build on the backup, and simply stay. Otherwise they were made without the backup's changes, so a key
// that both have changed is wrong with either version. The restore leaves such a key alone, and fails.

// namedConflicts is how many of those keys an error names.
const namedConflicts = 5

var errBothSides = errors.New("changed on both sides")

// moment returns the time of the backup in Unix milliseconds.
func (r *job) moment() int64 {
	c := r.last().Contents
	return cmp.Or(c.Moment, c.CreatedAt*1000)
}

// isKnownTo reports whether a target has got the selected keys before, from this backup or from a later one.
func (r *job) isKnownTo(t *target) bool {
	had := t.live.GetRestore()
	if t.standing != filled {
		return false
	}
	isOlder := r.catchUp == nil && r.moment() < had.GetMoment()
	return isOlder || had.GetRestored() == r.mark() || had.GetRestored() == r.last().Contents.ID
}

// keepAfter returns the time after which a change in a target is a client's, or 0 if such changes are no conflicts.
func (r *job) keepAfter(t *target) int64 {
	if t.standing != filled || r.isKnownTo(t) {
		return 0
	}
	return max(t.live.GetRestore().GetNewest(), 1)
}

// newestOf returns when the last of some versions took effect. Their heads have been verified.
func newestOf(versions []*format.Version) (newest int64) {
	for _, v := range versions {
		if head, _, err := headcodec.DecodeHead(v.Head, nil); err == nil {
			newest = max(newest, head.Origin())
		}
	}
	return newest
}

// finalState returns the record of a target that has got all keys.
func (r *job) finalState(t *target) *pb.RestoreState {
	s := &pb.RestoreState{
		Origin: t.state.Origin, RecordsKeyspace: t.state.RecordsKeyspace, Restored: r.mark(),
		Moment: t.state.Moment, Newest: t.state.Newest,
	}
	switch {
	case r.isKnownTo(t):
		s.Restored = t.state.Restored
	case t.standing == own || t.standing == merged: // The backup is not the origin's.
	case len(r.opts.Prefixes) > 0:
		s.Newest = max(s.Newest, t.newest)
	default:
		s.Newest = max(s.Newest, t.newest)
		s.Moment = r.moment()
	}
	return s
}

// noteConflicts counts keys that have changed on both sides, and keeps the first. The caller holds job.mu.
func (t *target) noteConflicts(keys []string) {
	t.conflicts += int64(len(keys))
	all := slices.Sorted(slices.Values(slices.Concat(t.firstConflicts, keys)))
	t.firstConflicts = all[:min(len(all), namedConflicts)]
}

// errConflicts names a target's keys that have changed on both sides, and says how to go on.
func errConflicts(t *target) error {
	var names []string
	for _, key := range t.firstConflicts {
		names = append(names, human.Quote(key))
	}
	if more := t.conflicts - int64(len(names)); more > 0 {
		names = append(names, fmt.Sprintf("%d more", more))
	}
	return fmt.Errorf("tenant %q has taken writes since its earlier restore, and %s %w: %s; there the writes have "+
		"stayed, and the other keys are restored, so transactions may be torn. The tenant stays closed. To get "+
		"exactly the backup, delete the tenant, and restore it with -tenant and without -since; or correct the keys, "+
		"and open it with: %s",
		t.id, human.Count(t.conflicts, "key"), errBothSides, human.Enumerate("and", names...), opening(t))
}

// voidedPeriods returns the periods whose restored records must not acknowledge a retry, because its write may be
// absent: those of the backup's undos, and after a restore of only some keys, all the time up to the backup.
func (r *job) voidedPeriods(t *target) (periods []*pb.UndonePeriod) {
	for _, p := range t.saved.Undone {
		if p.To != 0 {
			periods = append(periods, &pb.UndonePeriod{From: p.From, To: p.To})
		}
	}
	if len(r.opts.Prefixes) > 0 && t.newestRecord > 0 && t.standing != own && !r.isKnownTo(t) {
		periods = append(periods, &pb.UndonePeriod{To: max(t.newestRecord, time.UnixMilli(r.moment()).UnixNano())})
	}
	return periods
}
