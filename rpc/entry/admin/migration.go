package admin

import (
	"cmp"
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/internal/convert"
)

// Migration returns the state of a migration.
func (e *Engine) Migration(ctx context.Context, id string) (coord.MigrationState, error) {
	if err := check.MigrationID(id); err != nil {
		return coord.MigrationState{}, err
	}
	return e.Migrations.Migration(ctx, id)
}

// GetMigrationStatus returns the state of a migration.
func (s *Service) GetMigrationStatus(
	ctx context.Context, req *pb.GetMigrationStatusRequest,
) (*pb.GetMigrationStatusResponse, error) {
	m, err := s.Engine().Migration(ctx, req.MigrationId)
	if err != nil {
		return nil, err
	}
	return migrationMessage(m), nil
}

// ListMigrations returns the states of all migrations.
func (s *Service) ListMigrations(ctx context.Context, _ *pb.ListMigrationsRequest) (*pb.ListMigrationsResponse, error) {
	all, err := s.Engine().Migrations.Migrations(ctx)
	if err != nil {
		return nil, err
	}
	return &pb.ListMigrationsResponse{Migrations: convert.Each(all, migrationMessage)}, nil
}

// CancelMigration cancels a migration.
func (s *Service) CancelMigration(
	ctx context.Context, req *pb.CancelMigrationRequest,
) (*pb.CancelMigrationResponse, error) {
	if err := check.MigrationID(req.MigrationId); err != nil {
		return nil, err
	}
	return &pb.CancelMigrationResponse{Success: true}, s.Engine().Migrations.CancelMigration(ctx, req.MigrationId)
}

func migrationMessage(m coord.MigrationState) *pb.GetMigrationStatusResponse {
	return &pb.GetMigrationStatusResponse{
		Success:     true,
		MigrationId: m.ID,
		Type:        m.Kind.Type(),
		NodeId:      m.Node,
		Status:      string(m.Status),
		Progress: &pb.MigrationProgress{
			KeysMigrated: m.Keys,
			TotalKeys:    m.Total,
			Percentage:   float32(100 * m.Part),
		},
		StartedAt:           unixOrZero(m.StartedAt),
		EstimatedCompletion: unixOrZero(m.Ends),
		ErrorMessage:        cmp.Or(m.Error, m.Waiting),
		TenantId:            m.Tenant,
		CreatedAt:           unixOrZero(m.CreatedAt),
		EndedAt:             unixOrZero(m.EndedAt),
		BytesRead:           m.Bytes,
	}
}

func unixOrZero(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.Unix()
}
