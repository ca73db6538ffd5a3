package grpcapi

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/grpc"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
)

func (s *service) GetMigrationStatus(
	ctx context.Context, req *coordinatorpb.GetMigrationStatusRequest,
) (*coordinatorpb.GetMigrationStatusResponse, error) {
	m, err := s.admin.Migration(ctx, req.MigrationId)
	if err != nil {
		return nil, err
	}
	return migrationMessage(&m), nil
}

func (s *service) ListMigrations(
	ctx context.Context, _ *coordinatorpb.ListMigrationsRequest,
) (*coordinatorpb.ListMigrationsResponse, error) {
	all, err := s.admin.Engine().Migrations.Migrations(ctx)
	if err != nil {
		return nil, err
	}
	resp := new(coordinatorpb.ListMigrationsResponse)
	for i := range all {
		resp.Migrations = append(resp.Migrations, migrationMessage(&all[i]))
	}
	return resp, nil
}

func (s *service) CancelMigration(
	ctx context.Context, req *coordinatorpb.CancelMigrationRequest,
) (*coordinatorpb.CancelMigrationResponse, error) {
	if err := s.admin.CancelMigration(ctx, req.MigrationId); err != nil {
		return nil, err
	}
	return &coordinatorpb.CancelMigrationResponse{Success: true}, nil
}

func migrationMessage(m *coord.MigrationState) *coordinatorpb.GetMigrationStatusResponse {
	return &coordinatorpb.GetMigrationStatusResponse{
		Success:     true,
		MigrationId: m.ID,
		Type:        m.Kind.Type(),
		NodeId:      m.Node,
		Status:      string(m.Status),
		Progress: &coordinatorpb.MigrationProgress{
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

// repairInterval is the minimum time between two progress messages of a repair.
const repairInterval = 500 * time.Millisecond

// RepairReplicas runs an anti-entropy repair and streams the progress. The repair stops if the client goes away.
func (s *service) RepairReplicas(
	req *coordinatorpb.RepairReplicasRequest, stream grpc.ServerStreamingServer[coordinatorpb.RepairReplicasResponse],
) error {
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	var last coord.RepairProgress
	var sent time.Time
	err := s.admin.Repair(ctx, req.TenantId, req.FirstToken, req.LastToken, func(p coord.RepairProgress) {
		last = p
		if time.Since(sent) >= repairInterval {
			sent = time.Now()
			if stream.Send(repairMessage(p, false)) != nil {
				cancel()
			}
		}
	})
	if err != nil {
		return err
	}
	return stream.Send(repairMessage(last, true))
}

func repairMessage(p coord.RepairProgress, done bool) *coordinatorpb.RepairReplicasResponse {
	return &coordinatorpb.RepairReplicasResponse{
		Spans: p.Spans, Compared: p.Compared, Differed: p.Differed, Skipped: p.Skipped,
		KeysRepaired: p.Keys, BytesRepaired: p.Bytes, Done: done,
	}
}
