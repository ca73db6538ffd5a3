package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/ops/internal/human"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// locate replaces r.paths by the full backup and the incremental backups that the options choose in a store.
func (r *restoreJob) locate(ctx context.Context, location string) (err error) {
	if r.store, err = OpenStore(ctx, location, r.opts.Timeout); err != nil {
		return err
	}
	l, err := listAround(ctx, r.store, r.opts.At)
	if err != nil {
		return err
	}
	chosen, err := l.choose(&r.opts)
	if err != nil {
		return fmt.Errorf("%s: %w; see: %s", location, err, human.ShellLine("coordinator", "backup", "list", location))
	}
	r.reporter.Printf("using the backup of %s", chosen.when())
	other := l.lastForeign(chosen.Cluster)
	if other != nil && r.opts.Cluster == "" {
		if err := r.checkNotOwn(ctx, chosen, other); err != nil {
			return fmt.Errorf("%s: %w", location, err)
		}
		r.reporter.Printf("it is of cluster %s; for the backups of another one, add: -cluster %s",
			chosen.Cluster, other.Cluster)
	}
	if name := l.orphanAfter(chosen.Time, r.opts.At); name != "" {
		r.reporter.Printf("warning: %s is newer, but has no manifest: that backup is running or has failed, "+
			"or its manifest was lost", name)
	}
	r.index = l
	r.located = chosen
	r.paths = nil
	r.manifests = map[string]*Manifest{}
	for _, e := range chosen.chain() {
		path := r.store.Path(e.object())
		r.paths = append(r.paths, path)
		r.manifests[path] = &e.Manifest
	}
	return nil
}

// checkNotOwn fails if a cluster would be rebuilt from its own backup although the store also has backups of
// another cluster. A nightly backup may have saved the replacement for a lost cluster before the data was restored.
func (r *restoreJob) checkNotOwn(ctx context.Context, chosen, other *Entry) error {
	if r.opts.check || r.opts.Into != "" {
		return nil
	}
	begun, err := beginBackup(ctx, r.conn, new(pb.BeginBackupRequest))
	if err != nil || begun.GetClusterId() != chosen.Cluster {
		return err
	}
	return fmt.Errorf("that backup is of this cluster itself; choose -cluster %s for it, "+
		"or -cluster %s for the other one (last at %s)",
		chosen.Cluster, other.Cluster, other.when())
}

// orphanAfter returns an object without a manifest that began between t and limit, or "". A zero limit is no limit.
func (l listing) orphanAfter(t, limit time.Time) string {
	for _, name := range l.orphans {
		if !beganBefore(name, t) && (limit.IsZero() || beganBefore(name, limit)) {
			return name
		}
	}
	return ""
}

// choose returns the backup to restore. A broken backup is an error, because only the user can accept
// the data loss of falling back to an earlier, intact backup.
func (l listing) choose(opts *RestoreOptions) (*Entry, error) {
	if len(l.entries) == 0 {
		return nil, errors.New("there are no backups")
	}
	at := opts.At
	if !at.IsZero() && at.Nanosecond() == 0 {
		// A time in whole seconds, as the list of backups shows, covers that entire second.
		at = at.Add(time.Second - 1)
	}
	matching := listing{entries: slices.DeleteFunc(slices.Clone(l.entries), func(e *Entry) bool {
		return (!at.IsZero() && e.Time.After(at)) ||
			(e.readable() && ((opts.Cluster != "" && e.Cluster != opts.Cluster) ||
				(opts.Tenant != "" && e.Only != "" && e.Only != opts.Tenant)))
	})}
	// Unless a tenant was selected, a backup of all tenants is preferred even to a later backup of one tenant.
	if opts.Tenant == "" && l.last(func(e *Entry) bool { return e.readable() && e.Only == "" }) != nil {
		matching.entries = slices.DeleteFunc(matching.entries, func(e *Entry) bool { return e.Only != "" })
	}
	if !at.IsZero() {
		// The times decide, so that a later backup from a clock that was behind does not hide the earlier ones.
		slices.SortStableFunc(matching.entries, func(a, b *Entry) int { return a.Time.Compare(b.Time) })
	}
	chosen := matching.last(func(*Entry) bool { return true })
	switch {
	case chosen == nil:
		return nil, fmt.Errorf("no backup matches; the oldest one is of %s", l.entries[0].when())
	case chosen.Problem != "":
		err := fmt.Errorf("the backup of %s cannot be restored: %s", chosen.when(), chosen.Problem)
		if good := matching.last(func(e *Entry) bool { return e.Problem == "" }); good != nil {
			err = withEarlier(err, &good.Manifest)
		}
		return nil, err
	case opts.Tenant == "" && matching.last(func(e *Entry) bool {
		return e.readable() && e.Only != chosen.Only
	}) != nil:
		return nil, errors.New("each backup has only one tenant; choose one with -tenant")
	}
	return chosen, matching.checkSuccession(chosen)
}

// checkSuccession fails unless the chosen backup's cluster has evidently replaced the other clusters in the store.
// The check fails if two clusters were backed up in turn, or if the new cluster was backed up while still empty.
func (l listing) checkSuccession(chosen *Entry) error {
	other := l.lastForeign(chosen.Cluster)
	if other == nil {
		return nil
	}
	empty := !slices.ContainsFunc(chosen.chain(), func(e *Entry) bool { return e.Versions > 0 })
	if empty || l.last(func(e *Entry) bool { return e.Cluster == chosen.Cluster && e.Time.Before(other.Time) }) != nil {
		return fmt.Errorf(
			"there are backups of several clusters; choose -cluster %s (last at %s) or -cluster %s (last at %s)",
			chosen.Cluster, chosen.when(), other.Cluster, other.when())
	}
	return nil
}

// withEarlier adds advice to the error about a damaged backup in a store: how to restore the preceding backup.
func withEarlier(err error, good *Manifest) error {
	return fmt.Errorf("%w; for the last backup before that, use -at %s", err, good.Time.Format(time.RFC3339Nano))
}
