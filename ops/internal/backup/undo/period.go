package undo

import (
	"context"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/remote"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// receiptDelay is how much later than its keys the receipt of a transaction may get its version.
const receiptDelay = time.Second

// mayBeOutside reports whether the undo of a key, from its version in the second backup to that in the first, may take
// back a write from before Start or after End.
func (r *Report) mayBeOutside(from, to *coord.Head) bool {
	early := r.Start.After(r.From)
	late := r.End.Before(r.To)
	if to.Change() == (coord.ChangeID{}) {
		return early || late // The tombstone was collected, and with it the time of the deletion.
	}
	if late && max(to.Origin(), to.Change().Timestamp) > r.End.UnixNano() {
		return true
	}
	first, known := firstChange(from, to)
	return early && (!known || first < r.Start.UnixNano())
}

// firstChange returns the timestamp of a key's first change after the version from, if the version to shows it.
func firstChange(from, to *coord.Head) (first int64, known bool) {
	var updates []coord.UpdateID
	if to.History != nil {
		updates = to.History.Updates
	}
	last := from.Change()
	first = to.Change().Timestamp
	for _, update := range updates {
		if update.Timestamp == last.Timestamp && update.Writer == last.Writer {
			return first, true
		}
		first = update.Timestamp
	}

	plain := to.LastUnconditional()
	if len(updates) == coord.MaxUpdates {
		return 0, false // The history may have lost older changes.
	}
	if plain == from.LastUnconditional() {
		return first, true
	}

	// An unconditional write has erased the history. Only the vector clocks count what it has replaced.
	if to.Clock.Compare(from.Clock) != coord.After {
		return 0, false
	}
	writes := int64(0)
	for _, e := range to.Clock {
		writes += e.Counter - from.Clock.Counter(e.ID)
	}
	return min(first, plain.Timestamp), writes == int64(len(updates))+1
}

// noteUndone widens the period of a tenant's undone writes. A version can lie outside the backups' moments, because
// its write was running then, or its coordinator's clock differs.
func (t *tenant) noteUndone(version coord.ChangeID) {
	if version == (coord.ChangeID{}) {
		return
	}
	t.undone.From = min(t.undone.From, version.Timestamp)
	t.undone.To = max(t.undone.To, version.Timestamp+int64(receiptDelay))
}

// recordPeriod makes the retries of the period's requests fail. It precedes the first write, so that no retry is
// acknowledged whose write is gone, even if the undo is interrupted.
func (u *job) recordPeriod(ctx context.Context, t *tenant) error {
	req := &pb.SetTenantRequest{
		TenantId: t.Tenant, Keyspace: t.keyspace, Undone: &pb.UndonePeriod{From: t.undone.From, To: t.undone.To},
	}
	// A check beside clients shows a later run nothing: they may give a key its earlier content afterwards.
	if t.drained {
		req.BegunUndo = u.id()
	}
	if _, err := remote.Call(ctx, u.conn, u.conn.SetTenant, req); err != nil {
		return fmt.Errorf("record the period of the undo: %w; nothing was written", err)
	}
	return nil
}
