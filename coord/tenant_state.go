package coord

import (
	"cmp"
	"slices"
	"time"
)

// TenantState is what restores and undos keep in a tenant's record. It is zero before ClusterVersion8.
// The metadata store and the storage nodes keep it as JSON, so a further field needs no migration.
type TenantState struct {
	// Closed refuses the requests of clients with ErrTenantClosed (see guard.Open).
	Closed bool `json:"closed,omitempty"`
	// ClosedForUndo names the undo that is the reason for Closed, or is empty. A repetition of it opens the tenant.
	ClosedForUndo string `json:"closed_for_undo,omitempty"`
	// BegunUndo names the last undo that has passed its check since the tenant was closed, and so may have written some
	// of its keys. It is empty before ClusterVersion9.
	BegunUndo string       `json:"begun_undo,omitempty"`
	Restore   RestoreState `json:"restore,omitzero"`
	// Undone has the periods of the latest undos. Unused elements are zero.
	Undone UndonePeriods `json:"undone,omitzero"`
}

// RestoreState is what a tenant has got from backups. The command "restore" chooses the strings.
//
// An id does not identify a customer, because ids are reused, and two clusters can have the same one. With this state,
// a restore refuses another customer's tenant, and yet continues one that it began to fill. The price is that a restore
// needs the metadata store, and that a tenant serves no client while it gets its keys.
type RestoreState struct {
	// Origin identifies the tenant from whose backups this one has been filled.
	Origin string `json:"origin,omitempty"`
	// RecordsKeyspace, unless empty, replaces the keyspace in the names of the tenant's idempotency records on the
	// storage nodes. It is that of the first tenant in a line of restores, whose records have kept their names.
	RecordsKeyspace string `json:"records_keyspace,omitempty"`
	// Restored names the last backup of which the tenant has got all keys.
	Restored string `json:"restored,omitempty"`
	// Restoring names the backup of which the tenant may have only some keys.
	Restoring string `json:"restoring,omitempty"`
	// Reopens is set if the tenant is closed only for a restore, and not by an operator or for a move.
	Reopens bool `json:"reopens,omitempty"`
	// Moment is that of the origin's latest backup that was restored without prefixes, in Unix milliseconds.
	Moment int64 `json:"moment,omitempty"`
	// Newest is when the last version from the origin's backups took effect, in Unix nanoseconds.
	Newest int64 `json:"newest,omitempty"`
}

// MayHaveRestoredRecords reports whether idempotency records from a backup may still count, given their lifetime.
func (t *Tenant) MayHaveRestoredRecords(now time.Time, ttl time.Duration) bool {
	return t.Restore != (RestoreState{}) && (t.Restore.Restoring != "" || now.Sub(t.UpdatedAt) <= ttl)
}

// UndonePeriod is a period whose writes an undo may have taken back. All times are Unix nanoseconds.
type UndonePeriod struct {
	From int64 `json:"from,omitempty"`
	To   int64 `json:"to,omitempty"`
	// Until is when the last idempotency record of the period has expired, so that the period no longer matters.
	Until int64 `json:"until,omitempty"`
}

// UndonePeriods is an array, so that records stay small, and can be compared.
type UndonePeriods [4]UndonePeriod

// Covers reports whether a write at a time lies in a period that still matters.
func (u *UndonePeriods) Covers(written, now time.Time) bool {
	return slices.ContainsFunc(u[:], func(p UndonePeriod) bool {
		return p.From <= written.UnixNano() && written.UnixNano() <= p.To && now.UnixNano() < p.Until
	})
}

// add remembers a period. If there is no room, it widens the period that would be forgotten first, because a forgotten
// period would let a retry report a write that is gone.
func (u *UndonePeriods) add(p UndonePeriod, now time.Time) {
	at := slices.IndexFunc(u[:], func(old UndonePeriod) bool { return old.From == p.From && old.To == p.To })
	if at < 0 {
		at = slices.Index(u[:], slices.MinFunc(u[:], func(a, b UndonePeriod) int {
			return cmp.Compare(a.Until, b.Until)
		}))
	}
	if old := u[at]; old.Until > now.UnixNano() {
		p = UndonePeriod{From: min(p.From, old.From), To: max(p.To, old.To), Until: max(p.Until, old.Until)}
	}
	u[at] = p
}

// StateChange contains new values of a TenantState. A nil field does not change.
type StateChange struct {
	Closed  *bool
	ForUndo string // ForUndo names the undo that sets Closed, or is empty.
	Restore *RestoreState
	// Undone is added to the periods. The engine sets its field Until.
	Undone *UndonePeriod
	// BegunUndo, unless empty, is kept while the tenant stays closed.
	BegunUndo string
}

// Apply returns the changed state.
func (c StateChange) Apply(s TenantState, now time.Time) TenantState {
	// A tenant that is closed for another reason, such as an interrupted restore, is not the undo's to open.
	isForeign := s.Closed && c.ForUndo != "" && c.ForUndo != s.ClosedForUndo
	if c.Closed != nil && !isForeign {
		s.ClosedForUndo = c.ForUndo
		s.Closed = *c.Closed
		s.Restore.Reopens = false // Whoever has closed the tenant last decides when it opens.
	}
	s.BegunUndo = cmp.Or(c.BegunUndo, s.BegunUndo)
	if !s.Closed {
		s.ClosedForUndo = ""
		s.BegunUndo = ""
		s.Restore.Restoring = "" // Whoever opens a tenant accepts its keys as they are.
	}
	if c.Restore != nil {
		s.Restore = *c.Restore
		s.ClosedForUndo = ""
		s.BegunUndo = ""
	}
	if c.Undone != nil {
		s.Undone.add(*c.Undone, now)
	}
	return s
}
