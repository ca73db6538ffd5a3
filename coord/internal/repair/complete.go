package repair

import (
	"context"
	"fmt"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// RepairAll compares all replicas now. It fails if any replica may still lack a version from before the call.
func (r *Repairer) RepairAll(ctx context.Context) error { return r.RepairSpan(ctx, ring.Everything()) }

// RepairSpan is like RepairAll for the keys in a span of tokens.
func (r *Repairer) RepairSpan(ctx context.Context, span ring.Span) error {
	var progress coord.RepairProgress
	silent, err := r.round(ctx, coord.RepairRequest{Span: span}, 0, &progress, func() {})
	if err != nil {
		return err
	}
	for p := range silent {
		return fmt.Errorf("%w: storage node %s has not responded to every call", coord.ErrReplicaUnavailable, p.Node.ID)
	}
	if progress.Skipped > 0 {
		return fmt.Errorf("%w: in %d ranges, a node did not respond", coord.ErrReplicaUnavailable, progress.Skipped)
	}
	return nil
}

// RepairTenant compares the replicas of one tenant now, as far as they respond.
func (r *Repairer) RepairTenant(ctx context.Context, tenant string) error {
	return r.Repair(ctx, coord.RepairRequest{Tenant: tenant, Span: ring.Everything()}, func(coord.RepairProgress) {})
}
