package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/remote"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// restoreTenant restores the settings and the versions of one of the backup's tenants.
func (r *job) restoreTenant(ctx context.Context, t *target, open tenantOpener) error {
	if err := r.unread(ctx, t.from); err != nil {
		return err
	}
	for _, b := range r.files {
		if err := r.findings[b].refused[t.from]; err != nil {
			return err
		}
	}
	if r.catchUp != nil && r.catchUp.unchanged[t.from] {
		return r.checkRestored(ctx, t.from)
	}
	settings, versions, err := open(ctx, t.from)
	if err != nil || t.standing == idle {
		return err
	}

	tenant, err := r.claim(ctx, t, settings)
	if err != nil {
		return err
	}
	if format.PartitionByOf(tenant) != settings.PartitionBy {
		r.reporter.Printf("tenant %q keeps its partition rule %s; the backup has the rule %s",
			t.id, cmp.Or(tenant.GetPartitionBy(), "key"), cmp.Or(settings.PartitionBy, "key"))
	}
	// In the backup's own tenant, somebody has switched the log off on purpose.
	if settings.Audit && !tenant.GetAudit() && t.standing != own {
		r.limiting.Go(func() error { return r.switchOnAudit(ctx, t.id) })
	}

	if err := r.sendTenant(ctx, tenant, versions); err != nil {
		return fmt.Errorf("restore tenant %q: %w", t.id, err)
	}
	if err := r.stillThere(ctx, tenant); err != nil {
		return err
	}
	r.limiting.Go(func() error {
		if err := r.limits(ctx, t.id, settings.Limits); err != nil {
			return fmt.Errorf("restore the limits of tenant %q: %w", t.id, err)
		}
		return nil
	})
	return nil
}

// sendTenant restores the versions of a tenant.
func (r *job) sendTenant(ctx context.Context, tenant *pb.GetTenantResponse, versions versionSource) error {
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
			imports.Go(func() error { return r.restore(of, tenant, part) })
		}
	}
	return cmp.Or(imports.Wait(), ctx.Err())
}

// claim returns the tenant into which a target's versions go, and creates it if need be. Hours may have passed since
// findTargets, so claim fails if a customer has taken the id or written keys meanwhile.
func (r *job) claim(ctx context.Context, t *target, settings *format.Tenant) (*pb.GetTenantResponse, error) {
	mayHaveKeys := t.standing == empty
	if t.standing == missing {
		certain, err := r.create(ctx, t.id, settings)
		if err != nil {
			return nil, err
		}
		mayHaveKeys = !certain
	}

	now, err := r.lookUp(ctx, t.id)
	if err != nil {
		return nil, err
	}
	if now == nil || (t.live != nil && now.GetKeyspace() != t.live.GetKeyspace()) {
		return nil, fmt.Errorf("tenant %q was deleted during the restore", t.id)
	}
	if mayHaveKeys {
		switch written, err := r.holds(ctx, now, anyChange); {
		case err != nil:
			return nil, fmt.Errorf("look at the keys of tenant %q: %w", t.id, err)
		case written:
			return nil, r.errForeign(t)
		}
	}

	if t.standing == missing {
		r.created = t.id
		r.result.Created = append(r.result.Created, t.id)
		r.reporter.Printf("created tenant %q", t.id)
	}
	return now, nil
}

// create creates a tenant like t, if the options allow. The result certain is false if a retry has found the tenant,
// which an earlier attempt may have created before it lost the response.
func (r *job) create(ctx context.Context, id string, t *format.Tenant) (certain bool, err error) {
	if !r.opts.Create {
		_, err := remote.Call(ctx, r.conn, r.conn.GetTenant, &pb.GetTenantRequest{TenantId: id})
		return false, fmt.Errorf("tenant %q of the backup does not exist here, and -create=false: %w",
			id, cmp.Or(err, errSignedUp))
	}
	// A coordinator of an earlier release would accept a reserved id.
	if err := coord.CheckNewTenantID(id); err != nil {
		return false, fmt.Errorf("restore tenant %q: %w; choose another id with -tenant and -into", id, err)
	}

	req := &pb.CreateTenantRequest{
		TenantId: id, ReplicationFactor: t.ReplicationFactor, PartitionBy: t.PartitionBy, Audit: t.Audit,
	}
	attempts := 0
	err = r.conn.Retry(ctx, func(ctx context.Context) error {
		attempts++
		_, err := r.conn.CreateTenant(ctx, req)
		return err
	})
	switch exists := status.Code(err) == codes.AlreadyExists; {
	case err == nil:
		return true, nil
	case exists && attempts > 1:
		return false, nil
	case exists:
		err = errSignedUp
	case remote.Reason(err) == "INVALID_REPLICATION_FACTOR":
		return false, fmt.Errorf("tenant %q has replication factor %d in the backup, which this cluster "+
			"does not support; create it with another one (tenant create %s -rf N) and restore again: %w",
			id, t.ReplicationFactor, id, err)
	}
	return false, fmt.Errorf("restore tenant %q: %w", id, err)
}

var errSignedUp = errors.New("somebody else has created it during the restore")

func (r *job) switchOnAudit(ctx context.Context, id string) error {
	_, err := remote.Call(ctx, r.conn, r.conn.SetTenant, &pb.SetTenantRequest{TenantId: id, Audit: new(true)})
	if err != nil {
		return fmt.Errorf("switch on the log of writes of tenant %q: %w", id, err)
	}
	return nil
}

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

// stillThere fails if the tenant was deleted during the restore, even if the id was then reused.
func (r *job) stillThere(ctx context.Context, t *pb.GetTenantResponse) error {
	now, err := remote.Call(ctx, r.conn, r.conn.GetTenant, &pb.GetTenantRequest{TenantId: t.GetTenantId()})
	if (err == nil && now.GetKeyspace() != t.GetKeyspace()) || status.Code(err) == codes.NotFound {
		return fmt.Errorf("tenant %q was deleted during the restore", t.GetTenantId())
	}
	return err
}

// restore imports one batch of a tenant's versions.
func (r *job) restore(ctx context.Context, tenant *pb.GetTenantResponse, versions []*format.Version) error {
	done, err := r.importVersions(ctx, tenant, versions)
	if err != nil {
		return err
	}
	if tenant.GetTenantId() == r.created {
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
	r.mu.Unlock()
	return nil
}

// importVersions sends versions, and retries after transient errors.
func (r *job) importVersions(
	ctx context.Context, tenant *pb.GetTenantResponse, versions []*format.Version,
) (done *pb.ImportVersionsResponse, err error) {
	req := &pb.ImportVersionsRequest{TenantId: tenant.GetTenantId(), Keyspace: tenant.GetKeyspace(), Versions: versions}
	err = r.conn.RetryIf(ctx, remote.Transient, func(ctx context.Context) (err error) {
		done, err = r.conn.ImportVersions(ctx, req)
		return err
	})
	return done, err
}
