package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/remote"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// restoreTenant restores the settings and the versions of one of the backup's tenants.
func (r *job) restoreTenant(ctx context.Context, id string, open tenantOpener) error {
	if err := r.unread(ctx, id); err != nil {
		return err
	}
	for _, b := range r.files {
		if err := r.findings[b].refused[id]; err != nil {
			return err
		}
	}
	if r.catchUp != nil && r.catchUp.unchanged[id] {
		return r.checkRestored(ctx, id)
	}
	settings, versions, err := open(ctx, id)
	if err != nil {
		return err
	}
	id = cmp.Or(r.opts.Into, id)
	tenant, err := r.tenant(ctx, id, settings)
	if err != nil {
		return err
	}
	if format.PartitionByOf(tenant) != settings.PartitionBy {
		r.reporter.Printf("tenant %q keeps its partition rule %s; the backup has the rule %s",
			id, cmp.Or(tenant.GetPartitionBy(), "key"), cmp.Or(settings.PartitionBy, "key"))
	}
	if err := r.sendTenant(ctx, id, versions); err != nil {
		return fmt.Errorf("restore tenant %q: %w", id, err)
	}
	if err := r.stillThere(ctx, tenant); err != nil {
		return err
	}
	r.limiting.Go(func() error {
		if err := r.limits(ctx, id, settings.Limits); err != nil {
			return fmt.Errorf("restore the limits of tenant %q: %w", id, err)
		}
		return nil
	})
	return nil
}

// sendTenant restores the versions of a tenant.
func (r *job) sendTenant(ctx context.Context, id string, versions versionSource) error {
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
			imports.Go(func() error { return r.restore(of, id, part) })
		}
	}
	return cmp.Or(imports.Wait(), ctx.Err())
}

// tenant returns the cluster's tenant with an id. A missing tenant is created like t if the options allow.
func (r *job) tenant(ctx context.Context, id string, t *format.Tenant) (made *pb.GetTenantResponse, err error) {
	get := &pb.GetTenantRequest{TenantId: id}
	made, err = remote.Call(ctx, r.conn, r.conn.GetTenant, get)
	if err != nil && status.Code(err) != codes.NotFound {
		return nil, fatalError{fmt.Errorf("restore tenant %q: %w", id, err)}
	}
	if err == nil && r.opts.Into != "" && r.opts.Create && (r.catchUp == nil || !r.catchUp.continued) {
		err = r.conn.Retry(ctx, func(ctx context.Context) error { return r.checkEmpty(ctx, id) })
	}
	if status.Code(err) == codes.NotFound {
		if !r.opts.Create {
			return nil, fmt.Errorf("tenant %q of the backup does not exist here, and -create=false: %w",
				id, err)
		}
		// A coordinator of an earlier release would accept a reserved id.
		if err := coord.CheckNewTenantID(id); err != nil {
			return nil, fmt.Errorf("restore tenant %q: %w; choose another id with -tenant and -into", id, err)
		}
		_, err = remote.Call(ctx, r.conn, r.conn.CreateTenant,
			&pb.CreateTenantRequest{TenantId: id, ReplicationFactor: t.ReplicationFactor, PartitionBy: t.PartitionBy})
		if remote.Reason(err) == "INVALID_REPLICATION_FACTOR" {
			return nil, fmt.Errorf("tenant %q has replication factor %d in the backup, which this cluster "+
				"does not support; create it with another one (tenant create %s -rf N) and restore again: %w",
				id, t.ReplicationFactor, id, err)
		}
		// An earlier attempt may have created the tenant and lost the response.
		if err == nil || status.Code(err) == codes.AlreadyExists {
			r.created = id
			made, err = remote.Call(ctx, r.conn, r.conn.GetTenant, get)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("restore tenant %q: %w", id, err)
	}
	return made, nil
}

var errNotEmpty = errors.New("the tenant is not empty; choose another name for -into, " +
	"or add -create=false to merge into the tenant or to continue a restore")

// checkEmpty fails if a tenant has any version, so that a mistyped Options.Into cannot merge two tenants.
// Unlike a listing of keys, an export is permitted for the admin role.
func (r *job) checkEmpty(ctx context.Context, id string) error {
	stream, err := r.conn.ExportVersions(ctx, &pb.ExportVersionsRequest{
		TenantId: id, MaxResponseBytes: remote.MaxMessageBytes,
	})
	for err == nil {
		var page *pb.ExportVersionsResponse
		page, err = stream.Recv()
		if len(page.GetVersions()) > 0 {
			return errNotEmpty
		}
	}
	if err == io.EOF {
		return nil
	}
	return err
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
func (r *job) restore(ctx context.Context, tenant string, versions []*format.Version) error {
	done, err := r.importVersions(ctx, tenant, versions)
	if err != nil {
		return err
	}
	if tenant == r.created {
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
	ctx context.Context, tenant string, versions []*format.Version,
) (done *pb.ImportVersionsResponse, err error) {
	req := &pb.ImportVersionsRequest{TenantId: tenant, Versions: versions}
	err = r.conn.RetryIf(ctx, remote.Transient, func(ctx context.Context) (err error) {
		done, err = r.conn.ImportVersions(ctx, req)
		return err
	})
	return done, err
}
