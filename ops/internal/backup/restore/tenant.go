package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/remote"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// restoreTenant sends the versions of one of the backup's tenants. An existing tenant must have passed job.close.
func (r *job) restoreTenant(ctx context.Context, t *target, open tenantOpener) error {
	if t.standing == idle || t.complete || (r.catchUp != nil && r.catchUp.unchanged[t.from]) {
		return nil
	}
	settings, versions, err := open(ctx, t.from)
	if err != nil {
		return err
	}
	if err := r.claim(ctx, t, settings); err != nil {
		return err
	}
	if format.PartitionByOf(t.live) != settings.PartitionBy {
		r.reporter.Printf("tenant %q keeps its partition rule %s; the backup has the rule %s",
			t.id, cmp.Or(t.live.GetPartitionBy(), "key"), cmp.Or(settings.PartitionBy, "key"))
	}

	t.begun = true
	if err := r.sendTenant(ctx, t, versions); err != nil {
		return fmt.Errorf("restore tenant %q: %w", t.id, err)
	}
	return nil
}

// restoreSettings gives a target the backup's limits, log of writes and undone periods.
func (r *job) restoreSettings(ctx context.Context, t *target) error {
	if t.saved == nil {
		return nil
	}
	// In the backup's own tenant, somebody has switched the log off on purpose.
	if t.saved.Audit && !t.live.GetAudit() && t.standing != own {
		if err := r.setTenant(ctx, t, &pb.SetTenantRequest{Audit: new(true)}); err != nil {
			return fmt.Errorf("switch on the log of writes of tenant %q: %w", t.id, err)
		}
	}
	for _, period := range r.voidedPeriods(t) {
		same := func(known *pb.UndonePeriod) bool { return proto.Equal(known, period) }
		if slices.ContainsFunc(t.live.GetUndone(), same) {
			continue
		}
		if err := r.setTenant(ctx, t, &pb.SetTenantRequest{Undone: period}); err != nil {
			return fmt.Errorf("restore the undone periods of tenant %q: %w", t.id, err)
		}
	}
	if err := r.limits(ctx, t.id, t.saved.Limits); err != nil {
		return fmt.Errorf("restore the limits of tenant %q: %w", t.id, err)
	}
	return nil
}

// sendTenant restores the versions of a tenant.
func (r *job) sendTenant(ctx context.Context, t *target, versions versionSource) error {
	imports, of := errgroup.WithContext(ctx)
	imports.SetLimit(importsAtOnce)
	for of.Err() == nil {
		part, err := versions.Next()
		if err != nil {
			return errors.Join(fatalError{err}, imports.Wait())
		}
		if len(part) == 0 {
			break
		}
		part = r.selected(part)
		if len(part) > 0 {
			imports.Go(func() error { return r.restore(of, t, part) })
		}
	}
	return cmp.Or(imports.Wait(), ctx.Err())
}

// claim creates a target's tenant if need be. Hours may have passed since findTargets, so claim fails if a customer has
// taken the id or written keys meanwhile.
func (r *job) claim(ctx context.Context, t *target, settings *format.Tenant) error {
	if t.standing == empty {
		written, err := r.hasKeys(ctx, t)
		if err == nil && written {
			return r.errForeign(t)
		}
		return err
	}
	if t.standing != missing {
		return nil
	}

	t.saved = settings
	t.state = &pb.RestoreState{Restoring: r.mark(), Reopens: true}
	r.adopt(t)
	err := r.create(ctx, t.id, settings, t.state)
	if err != nil {
		return err
	}
	if t.live, err = r.lookUp(ctx, t.id); err != nil {
		return err
	}
	if t.live == nil {
		return fmt.Errorf("tenant %q %w", t.id, errDeleted)
	}
	if !proto.Equal(t.live.GetRestore(), t.state) {
		return fmt.Errorf("restore tenant %q: %w", t.id, errSignedUp)
	}

	t.closed = true
	r.mu.Lock()
	defer r.mu.Unlock()
	r.result.Created = append(r.result.Created, t.id)
	r.reporter.Printf("created tenant %q", t.id)
	return nil
}

// create creates a closed tenant like t, if the options allow. An existing tenant is no error, because an earlier
// attempt may have created it before it lost the response.
func (r *job) create(ctx context.Context, id string, t *format.Tenant, state *pb.RestoreState) error {
	if r.opts.Merge {
		_, err := remote.Call(ctx, r.conn, r.conn.GetTenant, &pb.GetTenantRequest{TenantId: id})
		return fmt.Errorf("tenant %q of the backup does not exist here, and -merge creates none: %w",
			id, cmp.Or(err, errSignedUp))
	}
	// The backup may have a reserved id, and the coordinator's refusal could not name the flags.
	if err := coord.CheckNewTenantID(id); err != nil {
		return fmt.Errorf("restore tenant %q: %w; choose another id with -tenant and -into", id, err)
	}

	req := &pb.CreateTenantRequest{
		TenantId: id, ReplicationFactor: t.ReplicationFactor, PartitionBy: t.PartitionBy, Audit: t.Audit,
		Closed: true, Restore: state,
	}
	_, err := remote.Call(ctx, r.conn, r.conn.CreateTenant, req)
	switch {
	case err == nil, status.Code(err) == codes.AlreadyExists:
		return nil
	case remote.Reason(err) == "INVALID_REPLICATION_FACTOR":
		return fmt.Errorf("tenant %q has replication factor %d in the backup, which this cluster "+
			"does not support; create it with another one (tenant create %s -rf N) and restore again: %w",
			id, t.ReplicationFactor, id, err)
	}
	return fmt.Errorf("restore tenant %q: %w", id, err)
}

var (
	errSignedUp = errors.New("somebody else has created it during the restore")
	errDeleted  = errors.New("was deleted during the restore")
)

// limits restores the tenant's limits from the backup, unless the tenant already has limits.
func (r *job) limits(ctx context.Context, id string, l format.Limits) error {
	if l == (format.Limits{}) {
		return nil
	}
	return r.conn.Retry(ctx, func(ctx context.Context) error {
		now, err := r.conn.GetTenantLimits(ctx, &pb.GetTenantLimitsRequest{TenantId: id})
		if err != nil || format.LimitsOf(now.GetSet()) != (format.Limits{}) {
			return err
		}
		_, err = r.conn.SetTenantLimits(ctx, &pb.SetTenantLimitsRequest{
			TenantId: id, OperationsPerSecond: &l.OperationsPerSecond,
			BytesPerSecond: &l.BytesPerSecond, Concurrency: &l.Concurrency,
			StoredBytes: &l.StoredBytes,
		})
		return err
	})
}

// stillThere returns a target's tenant as it is now. It fails if the tenant was deleted, even if the id was reused.
func (r *job) stillThere(ctx context.Context, t *target) (*pb.GetTenantResponse, error) {
	now, err := r.lookUp(ctx, t.id)
	if err == nil && now.GetKeyspace() != t.live.GetKeyspace() {
		return nil, fmt.Errorf("tenant %q %w", t.id, errDeleted)
	}
	return now, err
}

// restore imports one batch of a tenant's versions. Its idempotency records are no keys of the user, and do not count.
func (r *job) restore(ctx context.Context, t *target, batch []*format.Version) error {
	var records, versions []*format.Version
	for _, v := range batch {
		if isRecord(v) {
			records = append(records, v)
		} else {
			versions = append(versions, v)
		}
	}
	if _, err := r.importVersions(ctx, t.live, records, 0); err != nil {
		return err
	}
	done, err := r.importVersions(ctx, t.live, versions, r.keepAfter(t))
	if err != nil {
		return err
	}

	if t.standing == missing {
		// A new tenant has a version already only if a slow attempt of this restore has written it.
		done.Written += done.Kept - done.Newer
		done.Kept = done.Newer
	}
	r.Records.Add(int64(len(versions)))
	for _, v := range versions {
		r.Bytes.Add(format.Weight(v))
	}
	r.mu.Lock()
	r.result.Written += done.GetWritten()
	r.result.Kept += done.GetKept()
	r.result.Newer += done.GetNewer()
	t.newest = max(t.newest, newestOf(versions))
	t.newestRecord = max(t.newestRecord, newestOf(records))
	t.noteConflicts(done.GetChangedKeys())
	r.mu.Unlock()
	return nil
}

// importVersions sends versions, and retries after transient errors.
func (r *job) importVersions(
	ctx context.Context, tenant *pb.GetTenantResponse, versions []*format.Version, keepAfter int64,
) (done *pb.ImportVersionsResponse, err error) {
	if len(versions) == 0 {
		return new(pb.ImportVersionsResponse), nil
	}
	req := &pb.ImportVersionsRequest{
		TenantId: tenant.GetTenantId(), Keyspace: tenant.GetKeyspace(), Versions: versions, KeepAfter: keepAfter,
	}
	err = r.conn.RetryIf(ctx, remote.Transient, func(ctx context.Context) (err error) {
		done, err = r.conn.ImportVersions(ctx, req)
		return err
	})
	return done, err
}
