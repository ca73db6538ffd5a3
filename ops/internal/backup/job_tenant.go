package backup

import (
	"context"
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/ops/internal/remote"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// tenant fetches a tenant's settings.
func (b *backupJob) tenant(ctx context.Context, id string) (t *Tenant, err error) {
	err = b.conn.Retry(ctx, func(ctx context.Context) error {
		known, err := b.conn.GetTenant(ctx, &pb.GetTenantRequest{TenantId: id})
		if err != nil {
			return err
		}
		limits, err := b.conn.GetTenantLimits(ctx, &pb.GetTenantLimitsRequest{TenantId: id})
		if err != nil {
			return err
		}
		t = &Tenant{ID: id, ReplicationFactor: known.GetReplicationFactor(), CreatedAt: known.GetCreatedAt(), Keyspace: known.GetKeyspace(), Limits: Limits{
			OperationsPerSecond: limits.GetSet().GetOperationsPerSecond(), BytesPerSecond: limits.GetSet().GetBytesPerSecond(),
			Concurrency: limits.GetSet().GetConcurrency(), StoredBytes: limits.GetSet().GetStoredBytes(),
		}}
		return nil
	})
	return t, err
}

// tenants backs up the tenants that the file does not contain completely yet, and ends the file.
func (b *backupJob) tenants(ctx context.Context, resumed *Progress) error {
	if resumed.Whole {
		return nil
	}
	for i, id := range b.contents.Tenants[resumed.Done:] {
		b.at.Store(int64(resumed.Done + i + 1))
		gone, err := b.writeTenant(ctx, id, resumed)
		resumed.Begun = nil
		if err != nil {
			if !b.opts.AcceptDataLoss {
				err = remote.SuggestDataLoss(err)
			}
			return fmt.Errorf("back up tenant %q: %w", id, err)
		}
		if gone && b.opts.Tenant != "" {
			return fmt.Errorf("tenant %q was %w", id, errTenantDeleted)
		}
		if gone {
			b.reporter.Printf("tenant %q was deleted during the backup and will not be restored", id)
		}
		if err := b.file.TenantEnd(gone); err != nil {
			return err
		}
	}
	if b.previous != nil { // An incremental backup asks again at the end whether the cluster can supply all changes since the previous backup.
		if _, full, err := b.mark(ctx); err != nil {
			return err
		} else if full != nil {
			return full
		}
	}
	return b.file.End()
}

// writeTenant writes a tenant's settings and versions, continuing where an earlier run stopped.
func (b *backupJob) writeTenant(ctx context.Context, id string, resumed *Progress) (gone bool, err error) {
	t, token := resumed.Begun, ""
	switch {
	case t == nil:
		t, err = b.tenant(ctx, id)
		if gone = status.Code(err) == codes.NotFound; gone {
			t = &Tenant{ID: id}
		} else if err != nil {
			return false, err
		}
		if err := b.file.Tenant(t); err != nil || gone {
			return gone, err
		}
	case t.ReplicationFactor == 0: // The interrupted backup recorded the tenant as deleted. A new tenant with the same id is left out.
		return true, nil
	case resumed.Read:
		return false, nil
	default:
		token = resumed.Token
	}
	req := &pb.ExportVersionsRequest{
		TenantId: id, ResumeToken: token, ClusterId: b.contents.Cluster, Keyspace: t.Keyspace, AcceptDataLoss: b.contents.DataLoss,
	}
	// Only changes are exported, unless the tenant was created after the previous backup or is missing from that backup.
	if p := b.previous; p != nil && t.same(p.settings[id]) && !p.tenants[id].Gone {
		req.Since = p.contents.Mark
	}
	err = b.conn.Export(ctx, req, b.writeVersions)
	if status.Code(err) == codes.NotFound {
		return true, nil
	}
	return false, err
}

func (b *backupJob) writeVersions(m *pb.ExportVersionsResponse) error {
	block := &Versions{Token: m.GetResumeToken(), Versions: make([]Version, len(m.GetVersions()))}
	bytes := 0
	for i, v := range m.GetVersions() {
		block.Versions[i] = Version{Key: v.GetKey(), Head: v.GetHead(), Value: v.GetValue()}
		bytes += len(v.GetKey()) + len(v.GetValue())
	}
	if err := b.file.Versions(block); err != nil {
		return err
	}
	b.Records.Add(int64(len(block.Versions)))
	b.Bytes.Add(int64(bytes))
	b.missing.Add(m)
	return nil
}
