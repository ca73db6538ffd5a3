package restore

import (
	"context"
	"fmt"
	"time"
)

// unread returns an error if the last file names a tenant that its backup could not read.
func (r *job) unread(ctx context.Context, id string) error {
	last := r.last()
	if t := last.Totals[id]; t != nil && t.Missing != "" {
		return r.suggestTenant(ctx, id,
			fmt.Errorf("%s lacks tenant %q, which the backup could not read: %s", last.Path, id, t.Missing))
	}
	return nil
}

// suggestTenant adds advice to the error about a missing tenant: which backup of the store has the tenant.
func (r *job) suggestTenant(ctx context.Context, id string, err error) error {
	if r.index == nil {
		return err
	}
	nearest := r.index.NearestWith(ctx, id, r.located)
	if nearest == nil {
		return err
	}
	return fmt.Errorf("%w; for the nearest backup that has it, use -tenant %s -at %s",
		err, id, nearest.Time.Format(time.RFC3339Nano))
}
