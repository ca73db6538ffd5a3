package restore

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/headcodec"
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
	idle                    // The tenant may be another customer's, but the restore has nothing to write.
	missing                 // No tenant has the id.
	empty                   // The tenant has no versions.
	own                     // The backup was made of this very tenant.
	filled                  // An earlier restore has put the backup's tenant here, as the tenant's record says.
	merged                  // The user has asked to write into the tenant, whoever it belongs to.
)

// target is the place of one of the backup's tenants in the cluster.
type target struct {
	from, id string                // from is the tenant's id in the backup, and id is that in the cluster.
	saved    *format.Tenant        // saved has the backup's settings. It is nil if the files omit the tenant.
	live     *pb.GetTenantResponse // live is nil if the cluster had no tenant with the id.
	standing standing
	complete bool  // complete is set if the tenant has had all selected keys, so that it gets none again.
	err      error // err says why the tenant is not restored.

	state  *pb.RestoreState // state is what the tenant's record says while it gets keys.
	closed bool             // closed is set while the tenant may be closed for this restore, and is not finished.
	begun  bool             // begun is set once the tenant may have got a key.

	// job.mu guards the following fields while versions are imported.
	newest, newestRecord int64    // These say when the last key and record that were sent took effect.
	conflicts            int64    // conflicts counts the keys that have changed on both sides.
	firstConflicts       []string // firstConflicts names some of them.
}

// isInService reports whether a target needs nothing. One that is complete but closed may wait for its unique indexes.
func (t *target) isInService() bool { return t.complete && !t.live.GetClosed() }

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

	r.now = time.UnixMilli(cluster.GetMomentMs())
	r.sameCluster = cluster.GetClusterId() == r.last().Contents.Cluster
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
			t.err = r.inspect(inspecting, t, deletions[revocationID(id)])
			return nil
		})
	}
	if err := inspections.Wait(); err != nil {
		return nil, err
	}
	return targets, nil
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

// inspect sets the standing of a target, or returns why it is not restored.
func (r *job) inspect(ctx context.Context, t *target, wasDeleted bool) error {
	named := r.opts.Tenant != ""
	keyspace := t.live.GetKeyspace()
	replaced := t.saved != nil && r.sameCluster && !named && generation(keyspace) > generation(t.saved.Keyspace)
	if (t.live == nil && wasDeleted) || replaced {
		t.standing = deleted
		return nil
	}
	if err := r.checkReadable(ctx, t.from); err != nil {
		return err
	}
	continues, err := r.checkSince(t)
	if err != nil {
		return err
	}

	switch {
	case t.live == nil:
		t.standing = missing
		return nil
	case r.opts.Into != "" && r.opts.Merge:
		t.standing = merged
	case t.saved != nil && r.sameCluster && keyspace == cmp.Or(t.saved.Keyspace, t.from):
		t.standing = own
	case continues:
		t.standing = filled
	case t.live.GetRestore().GetOrigin() == r.originOf(t):
		t.standing = filled
		if err := r.checkNoBlend(t); err != nil {
			return err
		}
	default:
		return r.inspectKeys(ctx, t)
	}

	if begun := t.live.GetRestore().GetRestoring(); begun != "" && begun != r.mark() {
		return fmt.Errorf("tenant %q has a part of another backup, with the id %s; finish that restore, or delete the "+
			"tenant, or accept its keys as they are with: %s", t.id, begun, opening(t))
	}
	return r.checkOneMoment(t)
}

// checkOneMoment keeps a backup out of a tenant that has gone on from it, unless the user asks for a merge. The cluster
// forgets deletions, so the backup would bring back one key of a transaction beside the later state of another.
func (r *job) checkOneMoment(t *target) error {
	had := t.live.GetRestore()
	switch {
	case r.opts.Merge:
	case t.standing == own:
		return errTwoMoments(t, "is the one that was backed up")
	case had.GetRestoring() != "":
	case !r.isKnownTo(t) && r.mayHaveForgotten(t):
		return errTwoMoments(t, "is open, and got an earlier backup over a day ago")
	case !r.isKnownTo(t):
	case had.GetRestored() == r.mark(), had.GetRestored() == r.last().Contents.ID:
		t.complete = true
	default:
		return errTwoMoments(t, "has had a later backup")
	}
	return nil
}

// rememberedDeletions is a little less than for how long a cluster keeps its tombstones by default.
const rememberedDeletions = 24 * time.Hour

// mayHaveForgotten reports whether a target would get keys again that its clients have deleted without a trace. Within
// rememberedDeletions, such a key is found to have changed on both sides.
func (r *job) mayHaveForgotten(t *target) bool {
	serves := t.standing == filled && !t.live.GetClosed()
	return serves && r.now.Sub(time.Unix(t.live.GetCreatedAt(), 0)) > rememberedDeletions
}

func errTwoMoments(t *target, cause string) error {
	return fmt.Errorf("tenant %q %s, so a restore would mix two moments; to take back writes, use coordinator undo; "+
		"to read old values, restore with %s; to add the keys that it lacks, even those deleted long ago, add -merge",
		t.id, cause, human.ShellLine("-tenant", t.from, "-into", "NAME"))
}

// checkReadable fails if the files lack a tenant's keys, or have one that a coordinator would refuse.
func (r *job) checkReadable(ctx context.Context, id string) error {
	for _, b := range r.files {
		if err := r.findings[b].refused[id]; err != nil {
			return err
		}
	}
	return r.unread(ctx, id)
}

// originOf identifies the backup's tenant among those of all clusters. The files must not omit it.
func (r *job) originOf(t *target) string {
	s := t.saved
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q %d", r.last().Contents.Cluster, s.ID, s.Keyspace, s.CreatedAt))
	return fmt.Sprintf("%x", sum[:16])
}

// checkNoBlend fails if a target must be exactly one backup, and has another. Without Options.Since, it would keep
// the keys that this backup lacks, and the writes that have failed since the other.
func (r *job) checkNoBlend(t *target) error {
	had := t.live.GetRestore()
	restored := had.GetRestored()
	switch {
	case restored == "" || restored == r.mark():
		return nil
	case r.opts.Into != "":
		return r.errForeign(t)
	case had.GetRestoring() == r.mark(), had.GetReopens() && r.isKnownTo(t):
		return nil // An earlier run of this restore has closed the tenant.
	case t.live.GetClosed():
		return fmt.Errorf("tenant %q is closed, and has another backup, with the id %s; to continue a move, "+
			"name that backup with -since; to begin again, delete the tenant", t.id, restored)
	}
	return nil
}

// inspectKeys is inspect for an existing tenant of which no record says that it is the backup's.
func (r *job) inspectKeys(ctx context.Context, t *target) error {
	written, err := r.hasKeys(ctx, t)
	switch {
	case err != nil:
		return err
	case written && r.changesNothing(t):
		t.standing = idle
	case written:
		return r.errForeign(t)
	case r.opts.Tenant == "" && generation(t.live.GetKeyspace()) > 0:
		// The deleted tenant may have been the backup's, and its successor a customer who has just signed up.
		t.standing = deleted
	default:
		t.standing = empty
	}
	return nil
}

var errFound = errors.New("a version was found")

// hasKeys reports whether a target's tenant has a write, which may be a deletion. Unlike a listing of keys, an export
// is permitted for the admin role.
func (r *job) hasKeys(ctx context.Context, t *target) (bool, error) {
	req := &pb.ExportVersionsRequest{TenantId: t.id, Keyspace: t.live.GetKeyspace()}
	err := r.conn.Export(ctx, req, func(page *pb.ExportVersionsResponse) error {
		for _, v := range page.GetVersions() {
			// The trace of a failed lock is no write.
			if head, _, err := headcodec.DecodeHead(v.Head, nil); err != nil || head.Change() != (coord.ChangeID{}) {
				return errFound
			}
		}
		return nil
	})
	if err != nil && !errors.Is(err, errFound) {
		return false, fmt.Errorf("look at the keys of tenant %q: %w", t.id, err)
	}
	return err != nil, nil
}

// generation returns how many tenants with the same id were deleted before that of a keyspace was created.
func generation(keyspace string) uint64 {
	return (&coord.Tenant{Keyspace: keyspace}).Record().Generation
}

// changesNothing reports whether the restore has neither a version nor a setting for a target.
func (r *job) changesNothing(t *target) bool {
	hasSettings := t.saved.Limits != (format.Limits{}) || (t.saved.Audit && !t.live.GetAudit())
	return !hasSettings && !r.hasVersions(t)
}

// hasVersions reports whether the restore may have a version for a target.
func (r *job) hasVersions(t *target) bool {
	files := r.files
	if r.catchUp != nil {
		files = slices.Concat(r.catchUp.restored, files)
	}
	return slices.ContainsFunc(files, func(b *source.File) bool {
		return b.Totals[t.from] != nil && b.Totals[t.from].Versions > 0
	})
}

// errForeign says why a target gets no writes, and what the user can do.
func (r *job) errForeign(t *target) error {
	if r.opts.Into != "" {
		return fmt.Errorf("tenant %q is not empty, and not a copy of tenant %q of this backup; "+
			"choose another name for -into, or add -merge to mix the two", t.id, t.from)
	}
	return fmt.Errorf("tenant %q is not empty, and may be another customer's: it is not the tenant that was backed "+
		"up, and no restore has filled it from that one; restore under another name with %s, "+
		"or merge the two with %s", t.id, human.ShellLine("-tenant", t.from, "-into", "NAME"),
		human.ShellLine("-tenant", t.from, "-into", t.id, "-merge"))
}
