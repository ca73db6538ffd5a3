package archive

import (
	"errors"
	"fmt"
	"slices"
	"time"
)

// Selection says which backup a user wants to restore.
type Selection struct {
	At      time.Time // The last backup whose Manifest.Time is not later is chosen; zero chooses the newest.
	Cluster string    // An empty Cluster accepts any cluster.
	Tenant  string    // An empty Tenant stands for all tenants.
}

// Choose returns the backup to restore. A broken backup is an error, because only the user can accept
// the data loss of falling back to an earlier, intact backup.
func (l Listing) Choose(want Selection) (*Entry, error) {
	if len(l.Entries) == 0 {
		return nil, errors.New("there are no backups")
	}
	at := endOfSecond(want.At)
	matching := Listing{Entries: slices.DeleteFunc(slices.Clone(l.Entries), func(e *Entry) bool {
		return (!at.IsZero() && e.Time.After(at)) ||
			(e.Readable() && ((want.Cluster != "" && e.Cluster != want.Cluster) ||
				(want.Tenant != "" && e.Only != "" && e.Only != want.Tenant)))
	})}
	// Unless a tenant was selected, a backup of all tenants is preferred even to a later backup of one tenant.
	if want.Tenant == "" && l.Last(func(e *Entry) bool { return e.Readable() && e.Only == "" }) != nil {
		matching.Entries = slices.DeleteFunc(matching.Entries, func(e *Entry) bool { return e.Only != "" })
	}
	if !at.IsZero() {
		matching.Entries = ByTime(matching.Entries)
	}
	chosen := matching.Last(func(*Entry) bool { return true })
	switch {
	case chosen == nil && l.Entries[0].Misdated:
		return nil, errors.New("no backup matches, apart from those whose time is in doubt")
	case chosen == nil:
		return nil, fmt.Errorf("no backup matches; the oldest one is of %s", l.Entries[0].When())
	case chosen.Problem != "":
		err := fmt.Errorf("the backup of %s cannot be restored: %s", chosen.When(), chosen.Problem)
		if good := matching.Last(func(e *Entry) bool { return e.Problem == "" && !e.Misdated }); good != nil {
			err = WithEarlier(err, &good.Manifest)
		}
		return nil, err
	case want.Tenant == "" && matching.Last(func(e *Entry) bool {
		return e.Readable() && e.Only != chosen.Only
	}) != nil:
		return nil, errors.New("each backup has only one tenant; choose one with -tenant")
	}
	return chosen, matching.checkSuccession(chosen)
}

// checkSuccession fails unless the chosen backup's cluster has evidently replaced the other clusters in the store.
// The check fails if two clusters were backed up in turn, or if the new cluster was backed up while still empty.
func (l Listing) checkSuccession(chosen *Entry) error {
	other := l.LastForeign(chosen.Cluster)
	if other == nil {
		return nil
	}
	empty := !slices.ContainsFunc(chosen.Lineage(), func(e *Entry) bool { return e.Versions > 0 })
	if empty || l.Last(func(e *Entry) bool { return e.Cluster == chosen.Cluster && e.Time.Before(other.Time) }) != nil {
		return fmt.Errorf(
			"there are backups of several clusters; choose -cluster %s (last at %s) or -cluster %s (last at %s)",
			chosen.Cluster, chosen.When(), other.Cluster, other.When())
	}
	return nil
}

// WithEarlier adds advice to the error about a damaged backup in a store: how to restore the preceding backup.
func WithEarlier(err error, good *Manifest) error {
	return fmt.Errorf("%w; for the last backup before that, use -at %s", err, good.Time.Format(time.RFC3339Nano))
}

// MisdatedAfter returns the last misdated backup whose time lies after t and not after limit, or nil.
func (l Listing) MisdatedAfter(t, limit time.Time) *Entry {
	return l.Last(func(e *Entry) bool { return e.Misdated && e.Time.After(t) && !e.Time.After(endOfSecond(limit)) })
}

// endOfSecond extends a time in whole seconds, as the list of backups shows it, to cover that entire second.
func endOfSecond(t time.Time) time.Time {
	if t.IsZero() || t.Nanosecond() != 0 {
		return t
	}
	return t.Add(time.Second - 1)
}

// OrphanAfter returns an object without a manifest that began between t and limit, or "". A zero limit is no limit.
func (l Listing) OrphanAfter(t, limit time.Time) string {
	for _, name := range l.orphans {
		if !beganBefore(name, t) && (limit.IsZero() || beganBefore(name, limit)) {
			return name
		}
	}
	return ""
}
