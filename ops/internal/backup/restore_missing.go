package backup

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// unread returns an error if the last file names a tenant that its backup could not read.
func (r *restoreJob) unread(ctx context.Context, id string) error {
	last := r.last()
	if t := last.tenants[id]; t != nil && t.Missing != "" {
		return r.suggestTenant(ctx, id,
			fmt.Errorf("%s lacks tenant %q, which the backup could not read: %s", last.path, id, t.Missing))
	}
	return nil
}

// suggestTenant adds advice to the error about a missing tenant: which backup of the store has the tenant.
// The manifests are read again, because a listing omits their tenants.
func (r *restoreJob) suggestTenant(ctx context.Context, id string, err error) error {
	search := tenantSearch{store: r.store, id: id, found: map[string]bool{}}
	for _, e := range r.others {
		if e.Problem != "" || slices.Contains(e.Missing, id) {
			continue
		}
		found, unreadable := search.isIn(ctx, e.Name)
		if unreadable != nil {
			break
		}
		if found {
			return fmt.Errorf("%w; for the nearest backup that has it, use -tenant %s -at %s",
				err, id, e.Time.Format(time.RFC3339Nano))
		}
	}
	return err
}
