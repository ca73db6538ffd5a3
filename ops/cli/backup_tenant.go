package cli

import (
	"context"
	"fmt"
	"io"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/ops/internal/backup"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// tenant fetches a tenant's settings.
func (b *backingUp) tenant(ctx context.Context, id string) (t *backup.Tenant, err error) {
	err = b.in.retry(ctx, func(ctx context.Context) error {
		known, err := b.client.GetTenant(ctx, &pb.GetTenantRequest{TenantId: id})
		if err != nil {
			return err
		}
		limits, err := b.client.GetTenantLimits(ctx, &pb.GetTenantLimitsRequest{TenantId: id})
		if err != nil {
			return err
		}
		t = &backup.Tenant{ID: id, ReplicationFactor: known.GetReplicationFactor(), CreatedAt: known.GetCreatedAt(), Limits: backup.Limits{
			OperationsPerSecond: limits.GetSet().GetOperationsPerSecond(), BytesPerSecond: limits.GetSet().GetBytesPerSecond(),
			Concurrency: limits.GetSet().GetConcurrency(), StoredBytes: limits.GetSet().GetStoredBytes(),
		}}
		return nil
	})
	return t, err
}

// tenants writes the tenants that the file lacks.
func (b *backingUp) tenants(ctx context.Context, progress *backup.Progress) error {
	if progress.Whole {
		return nil
	}
	for i, id := range b.contents.Tenants[progress.Done:] {
		b.at.Store(int64(progress.Done + i + 1))
		begun := progress.Begun && i == 0
		token, read := "", false
		if begun {
			token, read = progress.Token, progress.Read
		}
		gone, err := b.tenantAt(ctx, id, begun, token, read)
		if err != nil {
			return fmt.Errorf("back up tenant %q: %w", id, err)
		}
		if gone && b.only != "" {
			return fmt.Errorf("tenant %q was %w", id, errTenantDeleted)
		}
		if gone {
			fmt.Fprintf(b.in.Stderr, "tenant %q was deleted during the backup and will not be restored\n", id)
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
func (b *backingUp) tenantAt(ctx context.Context, id string, begun bool, token string, read bool) (gone bool, err error) {
	if !begun {
		t, err := b.tenant(ctx, id)
		if gone = status.Code(err) == codes.NotFound; gone {
			t = &backup.Tenant{ID: id}
		} else if err != nil {
			return false, err
		}
		if err := b.file.Tenant(t); err != nil || gone {
			return gone, err
		}
	}
	for failures := 0; !read; {
		came, err := b.export(ctx, id, &token)
		switch {
		case err == nil:
			return false, nil
		case status.Code(err) == codes.NotFound:
			return true, nil
		case !passes(err) || ctx.Err() != nil:
			return false, err
		}
		if came {
			failures = 0
		}
		if failures++; failures == attempts {
			return false, err
		}
		if err := b.in.backOff(ctx, failures, err); err != nil {
			return false, err
		}
	}
	return false, nil
}

// passes reports whether a failed call is worth another attempt. The call must be
// safe to repeat.
func passes(err error) bool {
	return slices.Contains([]codes.Code{codes.Unavailable, codes.DeadlineExceeded, codes.Aborted}, status.Code(err)) || overloaded(err)
}

// errCutOff means that a stream ended without its last message.
var errCutOff = status.Error(codes.Unavailable, "the coordinator ended the export early")

// export reads one stream to its end. The token says where to continue.
func (b *backingUp) export(ctx context.Context, id string, token *string) (came bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var since []byte
	if b.previous != nil {
		since = b.previous.Mark
	}
	stream, err := b.client.ExportVersions(ctx, &pb.ExportVersionsRequest{TenantId: id, ResumeToken: *token, MaxResponseBytes: maxMessageBytes, Since: since})
	if err != nil {
		return false, err
	}
	for {
		m, err := stream.Recv()
		if err == io.EOF {
			return came, errCutOff
		}
		if err != nil {
			return came, err
		}
		came = true
		block := &backup.Versions{Token: m.GetResumeToken(), Versions: make([]backup.Version, len(m.GetVersions()))}
		bytes := 0
		for i, v := range m.GetVersions() {
			block.Versions[i] = backup.Version{Key: v.GetKey(), Head: v.GetHead(), Value: v.GetValue()}
			bytes += len(v.GetKey()) + len(v.GetValue())
		}
		if err := b.file.Versions(block); err != nil {
			return came, err
		}
		b.records.Add(int64(len(block.Versions)))
		b.bytes.Add(int64(bytes))
		if *token = m.GetResumeToken(); *token == "" {
			return came, nil
		}
	}
}
