package take

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/remote"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// tenant fetches a tenant with its own limits.
func (b *backupJob) tenant(ctx context.Context, id string) (*pb.GetTenantResponse, error) {
	known, err := remote.Call(ctx, b.conn, b.conn.GetTenant, &pb.GetTenantRequest{TenantId: id})
	if err != nil {
		return nil, err
	}
	limits, err := remote.Call(ctx, b.conn, b.conn.GetTenantLimits, &pb.GetTenantLimitsRequest{TenantId: id})
	known.TenantId = id
	known.Limits = limits.GetSet()
	return known, err
}

func settingsOf(known *pb.GetTenantResponse) *format.Tenant {
	return &format.Tenant{
		ID: known.GetTenantId(), ReplicationFactor: known.GetReplicationFactor(), CreatedAt: known.GetCreatedAt(),
		Keyspace: known.GetKeyspace(), Limits: format.LimitsOf(known.GetLimits()),
		PartitionBy: format.PartitionByOf(known), Audit: known.GetAudit(),
	}
}

var errCreatedAgain = errors.New("it was deleted and created again during the backup; " +
	"only earlier backups have its former keys")

// errHalfRestored keeps a part of a backup from passing for a tenant's state, in a later restore or in an undo.
var errHalfRestored = errors.New("a restore was writing its keys, and may not have finished")

// pinnedTenant returns a tenant's settings, or errCreatedAgain if the tenant no longer has its keyspace of the cut.
func (b *backupJob) pinnedTenant(ctx context.Context, id string) (*format.Tenant, error) {
	t, err := b.tenant(ctx, id)
	if err == nil && t.GetKeyspace() != b.keyspaces[id] {
		return nil, errCreatedAgain
	}
	return settingsOf(t), err
}

// tenants backs up all tenants. A tenant that the cluster cannot read is recorded as missing, so that the tenant does
// not stop the others. A backup without any readable tenant fails.
func (b *backupJob) tenants(ctx context.Context) error {
	var first error
	saved := len(b.skipped) > 0
	for i, id := range b.contents.Tenants {
		b.tenantNumber.Store(int64(i + 1))
		cause, err := b.writeTenant(ctx, id)
		if err != nil {
			return err
		}
		if status.Code(cause) == codes.NotFound { // An export does not tell whether the id is in use again.
			_, err := b.pinnedTenant(ctx, id)
			cause = cmp.Or(err, cause)
		}
		failure := fmt.Errorf("back up tenant %q: %w", id, b.suggest(cause))
		switch gone := status.Code(cause) == codes.NotFound; {
		case cause == nil:
			saved = true
			err = b.file.TenantEnd(false)
		case gone && b.opts.Tenant != "":
			return fmt.Errorf("tenant %q was deleted during its backup", id)
		case gone:
			b.reporter.Printf("tenant %q was deleted during the backup and will not be restored", id)
			err = b.file.TenantEnd(true)
		case !ofTenant(cause) || b.beginsAgain(cause) || len(b.keyspaces) == 1:
			return failure
		default:
			b.reporter.Printf("warning: %s", b.conn.Describe(failure))
			first = cmp.Or(first, failure)
			b.unread = append(b.unread, id)
			err = b.file.TenantMissing(b.conn.Describe(cause).String())
		}
		if err != nil {
			return err
		}
	}
	if saved {
		return nil
	}
	return first
}

// ofTenant reports whether an error may concern only one tenant. Errors of the output, the connection, the token and
// the request would recur with every tenant.
func ofTenant(err error) bool {
	if errors.Is(err, errCreatedAgain) || errors.Is(err, errHalfRestored) {
		return true
	}
	switch status.Code(err) {
	case codes.Unauthenticated, codes.PermissionDenied, codes.InvalidArgument:
		return false
	}
	return remote.Reason(err) != ""
}

// writeTenant writes a tenant's settings and versions. The result cause says why the export has ended early.
// The result err means that not even the Tenant block was written.
func (b *backupJob) writeTenant(ctx context.Context, id string) (cause, err error) {
	t := b.listed[id]
	if b.skipped[id] {
		return nil, b.file.Tenant(t)
	}
	if t == nil || t.Keyspace != b.keyspaces[id] {
		// The tenant was deleted around the cut.
		t, cause = b.pinnedTenant(ctx, id)
	}
	if cause == nil && b.halfRestored[id] {
		cause = errHalfRestored
	}
	if cause != nil {
		return cause, b.file.Tenant(&format.Tenant{ID: id})
	}
	req := &pb.ExportVersionsRequest{
		TenantId: id, Snapshot: b.snapshot, ClusterId: b.contents.Cluster,
		Keyspace: t.Keyspace, AcceptDataLoss: b.contents.DataLoss, IncludeRecords: true,
	}
	// Only changes are exported, unless the tenant was created after the previous backup or is missing
	// from that backup.
	if p := b.previous; b.contents.Previous != nil {
		t.Whole = !t.Same(p.Settings[id]) || !p.Has(id)
		if !t.Whole {
			req.Since = p.End.Mark
		}
	}
	if err := b.file.Tenant(t); err != nil {
		return nil, err
	}
	return b.conn.Export(ctx, req, b.writeVersions), nil
}

func (b *backupJob) writeVersions(m *pb.ExportVersionsResponse) error {
	if err := b.file.Versions(&format.Versions{Token: m.GetResumeToken(), Versions: m.GetVersions()}); err != nil {
		return err
	}
	versions, bytes := b.file.Totals()
	b.Records.Store(versions)
	b.Bytes.Store(bytes)
	b.missing.Add(m)
	return nil
}
