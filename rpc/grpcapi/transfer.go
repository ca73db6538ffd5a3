package grpcapi

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/headcodec"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry/admin"
	"github.com/pairdb/coordinator/rpc/entry/check"
)

// BeginBackup makes the storage nodes take a snapshot of one moment.
func (s *service) BeginBackup(
	ctx context.Context, req *coordinatorpb.BeginBackupRequest,
) (*coordinatorpb.BeginBackupResponse, error) {
	start, err := s.admin.BeginBackup(ctx, req.PreviousMark, req.Snapshot)
	if err != nil {
		return nil, err
	}
	return &coordinatorpb.BeginBackupResponse{
		Mark: start.MarkText, FullReason: start.Full, ClusterId: start.Cluster,
		Snapshot: start.SnapshotText, MomentMs: start.At.UnixMilli(),
	}, nil
}

// EndBackup closes a snapshot, and returns the base of the next incremental backup.
func (s *service) EndBackup(
	ctx context.Context, req *coordinatorpb.EndBackupRequest,
) (*coordinatorpb.EndBackupResponse, error) {
	mark, err := s.admin.EndBackup(ctx, req.Snapshot, req.MissingNodes)
	if err != nil {
		return nil, err
	}
	return &coordinatorpb.EndBackupResponse{Mark: mark}, nil
}

// RecordBackup stores that a backup of the cluster has been verified.
func (s *service) RecordBackup(
	ctx context.Context, req *coordinatorpb.RecordBackupRequest,
) (*coordinatorpb.RecordBackupResponse, error) {
	if err := s.admin.RecordBackup(ctx, req.ClusterId, time.Duration(req.AgeSeconds)*time.Second); err != nil {
		return nil, err
	}
	return &coordinatorpb.RecordBackupResponse{}, nil
}

// ExportVersions sends all versions of a tenant's keys. The replicas are read only as fast as the client receives.
func (s *service) ExportVersions(
	req *coordinatorpb.ExportVersionsRequest, stream grpc.ServerStreamingServer[coordinatorpb.ExportVersionsResponse],
) error {
	limit := responseLimit(req.MaxResponseBytes)
	export := admin.ExportRequest{
		Tenant: req.TenantId, Snapshot: req.Snapshot, Token: req.ResumeToken,
		Verdicts: coord.Verdicts{}, Since: req.Since,
		Cluster: req.ClusterId, Keyspace: req.Keyspace, AcceptLoss: req.AcceptDataLoss,
	}
	for i, v := range req.Verdicts {
		id := v.GetTransactionId()
		if len(id) != len(coord.TransactionID{}) {
			return check.Invalid("verdicts[%d]: transaction_id has %d bytes, want %d",
				i, len(id), len(coord.TransactionID{}))
		}
		export.Verdicts[coord.TransactionID(id)] = v.Committed
	}
	return s.admin.Export(stream.Context(), export, func(part *coord.ExportPage, next string) error {
		m := &coordinatorpb.ExportVersionsResponse{ResumeToken: next, MissingNodes: part.Missing}
		for id, committed := range part.Verdicts {
			m.Verdicts = append(m.Verdicts,
				&coordinatorpb.TransactionVerdict{TransactionId: id[:], Committed: committed})
		}
		for i := range part.Versions {
			v := &part.Versions[i]
			m.Versions = append(m.Versions, &coordinatorpb.StoredVersion{
				Key: v.Key, Head: headcodec.AppendHead(nil, &v.Version.Head),
				Value: v.Version.Value, Undecided: v.Undecided,
			})
		}
		if m.SizeVT() > limit {
			return fmt.Errorf("export %q: %w", part.Versions[0].Key, errBatchedValue)
		}
		return stream.Send(m)
	})
}

// ImportVersions writes versions from a backup to the replicas.
func (s *service) ImportVersions(
	ctx context.Context, req *coordinatorpb.ImportVersionsRequest,
) (*coordinatorpb.ImportVersionsResponse, error) {
	versions := make([]coord.KeyVersion, len(req.Versions))
	for i, m := range req.Versions {
		head, err := decodeHead(m)
		if err != nil {
			return nil, check.Invalid("versions[%d]: %w", i, err)
		}
		versions[i] = coord.KeyVersion{
			Key: m.Key, Version: coord.Version{Head: head, Value: m.Value}, Undecided: m.Undecided,
		}
	}
	if req.AsNew {
		result, err := s.admin.Rewrite(ctx, req.TenantId, versions,
			admin.RewriteOptions{Plan: req.Plan, OnlyAbsent: req.OnlyAbsent})
		if err != nil {
			return nil, err
		}
		resp := &coordinatorpb.ImportVersionsResponse{
			Success: true, Written: int64(len(result.Changed)), Kept: result.Kept,
			Newer: result.Differ, Skipped: result.Skipped,
		}
		if req.Plan {
			resp.ChangedKeys = result.Changed
		}
		return resp, nil
	}
	if req.Plan || req.OnlyAbsent {
		return nil, check.Invalid("plan and only_absent need as_new")
	}
	result, err := s.admin.Import(ctx, req.TenantId, versions)
	if err != nil {
		return nil, err
	}
	return &coordinatorpb.ImportVersionsResponse{
		Success: true, Written: result.Written, Kept: result.Kept, Newer: result.Newer,
	}, nil
}

func decodeHead(m *coordinatorpb.StoredVersion) (coord.Head, error) {
	if m == nil {
		return coord.Head{}, errors.New("it is absent")
	}
	head, rest, err := headcodec.DecodeHead(m.Head, nil)
	if err == nil && len(rest) > 0 {
		err = fmt.Errorf("head has %d trailing bytes", len(rest))
	}
	return head, err
}
