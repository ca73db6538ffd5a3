package restore

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/backup/source"
	"github.com/pairdb/coordinator/ops/internal/human"
	"github.com/pairdb/coordinator/ops/internal/remote"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// inspectionsAtOnce is the number of the cluster's tenants that a restore looks at concurrently.
const inspectionsAtOnce = 8

// standing says what a restore may do with a tenant of the cluster.
type standing int

const (
	foreign standing = iota // The tenant has keys, and nothing shows that they are the backup's. It gets no writes.
	deleted                 // The cluster has deleted a tenant with the id, so the backup's is skipped.
	idle                    // The restore has nothing to write, and so need not know more.
	missing                 // No tenant has the id.
	empty                   // The tenant has no versions.
	own                     // The backup was made of this very tenant.
	filled                  // An earlier restore has put the backup's tenant here; see provenance.go.
	merged                  // The user has asked to write into the tenant, whoever it belongs to.
)

// target is the place of one of the backup's tenants in the cluster.
type target struct {
	from, id string                // from is the tenant's id in the backup, and id is that in the cluster.
	saved    *format.Tenant        // saved has the backup's settings. It is nil if the files omit the tenant.
	live     *pb.GetTenantResponse // live is nil if the cluster had no tenant with the id.
	standing standing
	sample   *sample // sample is set while it is open whether the tenant is filled or foreign.
	err      error   // err says why the tenant is not restored.
}

// findTargets decides for each chosen tenant whether it may be restored. It writes nothing.
func (r *job) findTargets(ctx context.Context) (targets []*target, _ error) {
	cluster, err := r.conn.DescribeCluster(ctx)
	if err != nil {
		return nil, err
	}
	deletions, err := r.deletions(ctx)
	if err != nil {
		return nil, err
	}

	sameCluster := cluster.GetClusterId() == r.last().Contents.Cluster
	inspections, inspecting := errgroup.WithContext(ctx)
	inspections.SetLimit(inspectionsAtOnce)
	for _, id := range r.last().IDs() {
		if !r.chosen(id) {
			continue
		}
		t := &target{from: id, id: cmp.Or(r.opts.Into, id), saved: r.last().Settings[id]}
		targets = append(targets, t)
		inspections.Go(func() (err error) {
			if t.live, err = r.lookUp(inspecting, t.id); err != nil {
				return err
			}
			t.err = r.inspect(inspecting, t, sameCluster, deletions[revocationID(id)])
			return nil
		})
	}
	if err := inspections.Wait(); err != nil {
		return nil, err
	}
	return targets, r.traceSamples(ctx, targets)
}

// deletions returns, by revocationID, the ids that have belonged to a deleted tenant if no tenant has them now. Each
// deletion leaves a revocation of the tenant's tokens, which is never dropped. The result is empty if the user has
// named the tenant to restore.
func (r *job) deletions(ctx context.Context) (map[string]bool, error) {
	if r.opts.Tenant != "" {
		return nil, nil
	}
	list, err := remote.Call(ctx, r.conn, r.conn.ListRevocations, new(pb.ListRevocationsRequest))
	if err != nil {
		return nil, fmt.Errorf("find the deleted tenants: %w", err)
	}
	ids := map[string]bool{}
	for _, revocation := range list.GetRevocations() {
		if id := revocation.GetTenantId(); id != "" && !revocation.GetUnusedTenantId() {
			ids[revocationID(id)] = true
		}
	}
	return ids, nil
}

// revocationID is the same for a tenant's id, and for the shortened form that a revocation has of a long one.
func revocationID(tenant string) string { return coord.Revocation{Tenant: tenant}.Record().ID }

// lookUp returns the cluster's tenant with an id, or nil if there is none.
func (r *job) lookUp(ctx context.Context, id string) (*pb.GetTenantResponse, error) {
	live, err := remote.Call(ctx, r.conn, r.conn.GetTenant, &pb.GetTenantRequest{TenantId: id})
	if status.Code(err) == codes.NotFound {
		return nil, nil
	}
	if err != nil {
		return nil, fatalError{fmt.Errorf("restore tenant %q: %w", id, err)}
	}
	return live, nil
}

// inspect sets the standing of a target, or else its sample.
func (r *job) inspect(ctx context.Context, t *target, sameCluster, wasDeleted bool) (err error) {
	named := r.opts.Tenant != ""
	keyspace := t.live.GetKeyspace()
	switch {
	case t.live == nil && wasDeleted:
		t.standing = deleted
	case t.live == nil:
		t.standing = missing
	case r.opts.Into != "" && !r.opts.Create:
		t.standing = merged
	case t.saved == nil:
		t.standing = idle
	case sameCluster && keyspace == cmp.Or(t.saved.Keyspace, t.from):
		t.standing = own
	case sameCluster && !named && generation(keyspace) > generation(t.saved.Keyspace):
		t.standing = deleted
	case r.changesNothing(t):
		t.standing = idle
	case r.holdsWitness(ctx, t):
		t.standing = filled
	}
	if t.standing != foreign {
		return nil
	}

	found, err := r.takeSample(ctx, t)
	switch {
	case err != nil:
		return fmt.Errorf("look at the keys of tenant %q: %w", t.id, err)
	case len(found.unmatched) > 0:
		t.sample = found
	case !named && generation(keyspace) > 0:
		// The deleted tenant may have been the backup's, and its successor a customer who has just signed up.
		t.standing = deleted
	default:
		t.standing = empty
	}
	return nil
}

// generation returns how many tenants with the same id were deleted before that of a keyspace was created.
func generation(keyspace string) uint64 {
	return (&coord.Tenant{Keyspace: keyspace}).Record().Generation
}

// changesNothing reports whether the restore has neither a version nor a setting for a target.
func (r *job) changesNothing(t *target) bool {
	files := r.files
	var limits format.Limits // limits are those that an earlier restore has seen to.
	if c := r.catchUp; c != nil {
		files = slices.Concat(c.restored, files)
		if before := c.before[t.from]; before != nil && !t.saved.Same(before) {
			return true // The tenant was created again, which openChanges refuses.
		} else if before != nil {
			limits = before.Limits
		}
	}
	if t.saved.Limits != limits || (t.saved.Audit && !t.live.GetAudit()) {
		return false
	}
	return !slices.ContainsFunc(files, func(b *source.File) bool {
		return b.Totals[t.from] != nil && b.Totals[t.from].Versions > 0
	})
}

// errForeign says why a target gets no writes, and what the user can do.
func (r *job) errForeign(t *target) error {
	if r.opts.Into != "" {
		return fmt.Errorf("tenant %q is not empty, and not an untouched copy of tenant %q of this backup; "+
			"choose another name for -into, or add -create=false to merge into the tenant", t.id, t.from)
	}
	return fmt.Errorf("tenant %q is not empty, and may be another customer's: it is not the tenant that was backed "+
		"up, and its keys do not show that it was restored from that one; restore under another name with %s, "+
		"or merge the two with %s", t.id, human.ShellLine("-tenant", t.from, "-into", "NAME"),
		human.ShellLine("-tenant", t.from, "-into", t.id, "-create=false"))
}
