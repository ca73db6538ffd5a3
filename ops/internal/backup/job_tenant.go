package backup

import (
	"context"
	"fmt"
	"io"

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
		t = &Tenant{ID: id, ReplicationFactor: known.GetReplicationFactor(), CreatedAt: known.GetCreatedAt(), Limits: Limits{
			OperationsPerSecond: limits.GetSet().GetOperationsPerSecond(), BytesPerSecond: limits.GetSet().GetBytesPerSecond(),
			Concurrency: limits.GetSet().GetConcurrency(), StoredBytes: limits.GetSet().GetStoredBytes(),
		}}
		return nil
	})
	return t, err
}

// tenants writes the tenants that the file lacks.
func (b *backupJob) tenants(ctx context.Context, resumed *Progress) error {
	if resumed.Whole {
		return nil
	}
	for i, id := range b.contents.Tenants[resumed.Done:] {
		b.at.Store(int64(resumed.Done + i + 1))
		begun := resumed.Begun && i == 0
		token, read := "", false
		if begun {
			token, read = resumed.Token, resumed.Read
		}
		gone, err := b.tenantAt(ctx, id, begun, token, read)
		if err != nil {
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
	if b.previous != nil {
		if _, err := b.mark(ctx); err != nil { // it may have taken too long
			return err
		}
	}
	return b.file.End()
}

// tenantAt writes a tenant, starting at a token.
func (b *backupJob) tenantAt(ctx context.Context, id string, begun bool, token string, read bool) (gone bool, err error) {
	if !begun {
		t, err := b.tenant(ctx, id)
		if gone = status.Code(err) == codes.NotFound; gone {
			t = &Tenant{ID: id}
		} else if err != nil {
			return false, err
		}
		if err := b.file.Tenant(t); err != nil || gone {
			return gone, err
		}
	}
	if read {
		return false, nil
	}
	err = b.conn.Resume(ctx, remote.Transient, func() (bool, error) { return b.export(ctx, id, &token) })
	if status.Code(err) == codes.NotFound {
		return true, nil
	}
	return false, err
}

// errCutOff means that a stream ended without its last message.
var errCutOff = status.Error(codes.Unavailable, "the coordinator ended the export early")

// export reads one stream to its end. The token says where to continue.
func (b *backupJob) export(ctx context.Context, id string, token *string) (progressed bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var since []byte
	if b.previous != nil {
		since = b.previous.Mark
	}
	stream, err := b.conn.ExportVersions(ctx, &pb.ExportVersionsRequest{TenantId: id, ResumeToken: *token, MaxResponseBytes: remote.MaxMessageBytes, Since: since})
	if err != nil {
		return false, err
	}
	for {
		m, err := stream.Recv()
		if err == io.EOF {
			return progressed, errCutOff
		}
		if err != nil {
			return progressed, err
		}
		progressed = true
		block := &Versions{Token: m.GetResumeToken(), Versions: make([]Version, len(m.GetVersions()))}
		bytes := 0
		for i, v := range m.GetVersions() {
			block.Versions[i] = Version{Key: v.GetKey(), Head: v.GetHead(), Value: v.GetValue()}
			bytes += len(v.GetKey()) + len(v.GetValue())
		}
		if err := b.file.Versions(block); err != nil {
			return progressed, err
		}
		b.Records.Add(int64(len(block.Versions)))
		b.Bytes.Add(int64(bytes))
		if *token = m.GetResumeToken(); *token == "" {
			return progressed, nil
		}
	}
}
