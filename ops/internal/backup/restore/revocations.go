package restore

import (
	"context"
	"fmt"

	"golang.org/x/sync/errgroup"

	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/human"
	"github.com/pairdb/coordinator/ops/internal/remote"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// revoke applies the backup's revocations that the cluster lacks, so that no revoked token reaches a restored key.
func (r *job) revoke(ctx context.Context, targets []*target) error {
	saved, err := r.Revocations(ctx, r.last())
	if err != nil || len(saved) == 0 {
		return err
	}
	applies, err := r.revocableTenants(ctx, targets)
	if err != nil {
		return err
	}
	list, err := remote.Call(ctx, r.conn, r.conn.ListRevocations, new(pb.ListRevocationsRequest))
	if err != nil {
		return err
	}
	known := map[format.Revocation]int64{}
	for _, m := range list.GetRevocations() {
		known[format.Revocation{Subject: m.GetSubject(), Tenant: m.GetTenantId()}] = m.GetIssuedBefore()
	}

	revoking, ctx := errgroup.WithContext(ctx)
	revoking.SetLimit(inspectionsAtOnce)
	for _, v := range saved {
		// The token of any subject may name a restored tenant, under whichever id.
		concerned := v.Tenant == "" || applies(v.Tenant)
		if !concerned || known[format.Revocation{Subject: v.Subject, Tenant: v.Tenant}] >= v.Before {
			continue
		}
		r.result.Revocations++
		revoking.Go(func() error {
			req := &pb.RevokeTokensRequest{Subject: v.Subject, TenantId: v.Tenant, IssuedBefore: v.Before}
			if _, err := remote.Call(ctx, r.conn, r.conn.RevokeTokens, req); err != nil {
				return fmt.Errorf("%q: %w", v.Subject+v.Tenant, err)
			}
			return nil
		})
	}
	if err := revoking.Wait(); err != nil || r.result.Revocations == 0 {
		return err
	}
	r.reporter.Printf("applied %s of access tokens", human.Count(r.result.Revocations, "revocation"))
	return nil
}

// revocableTenants returns a function that reports whether the revocation of a tenant's tokens applies here. It does
// not for an id that another customer may have. A whole restore also covers unused ids, or the tokens of a deleted
// tenant would reach the next customer with its id.
func (r *job) revocableTenants(ctx context.Context, targets []*target) (func(id string) bool, error) {
	whole := r.opts.Tenant == "" && r.last().Contents.Only == ""
	applies := map[string]bool{}
	if whole {
		live, err := r.conn.Tenants(ctx, false)
		if err != nil {
			return nil, err
		}
		for _, t := range live {
			applies[revocationID(t.GetTenantId())] = false
		}
	}
	for _, t := range targets {
		if t.id == t.from && t.standing != idle {
			applies[revocationID(t.id)] = true
		}
	}

	return func(id string) bool {
		result, decided := applies[revocationID(id)]
		return result || (whole && !decided)
	}, nil
}
