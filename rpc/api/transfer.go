package api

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
)

// BeginBackup returns an opaque record of the storage nodes' present state, so that the next incremental backup can
// export only the later changes.
func (s *service) BeginBackup(ctx context.Context, req *coordinatorpb.BeginBackupRequest) (*coordinatorpb.BeginBackupResponse, error) {
	mark, start, err := s.admin.BeginBackup(ctx, req.PreviousMark)
	if err != nil {
		return nil, err
	}
	return &coordinatorpb.BeginBackupResponse{Mark: mark, FullReason: start.Full, ClusterId: start.Cluster}, nil
}

// RecordBackup stores that a backup of the cluster has been verified.
func (s *service) RecordBackup(ctx context.Context, req *coordinatorpb.RecordBackupRequest) (*coordinatorpb.RecordBackupResponse, error) {
	if err := s.admin.RecordBackup(ctx, req.ClusterId, time.Duration(req.AgeSeconds)*time.Second); err != nil {
		return nil, err
	}
	return &coordinatorpb.RecordBackupResponse{}, nil
}

// ExportVersions sends all versions of a tenant's keys. The replicas are read only as fast as the client receives.
func (s *service) ExportVersions(req *coordinatorpb.ExportVersionsRequest, stream grpc.ServerStreamingServer[coordinatorpb.ExportVersionsResponse]) error {
	limit := responseLimit(req.MaxResponseBytes)
	export := admin.ExportRequest{
		Tenant: req.TenantId, Token: req.ResumeToken, Since: req.Since, Cluster: req.ClusterId, Keyspace: req.Keyspace, AcceptLoss: req.AcceptDataLoss,
	}
	return s.admin.Export(stream.Context(), export, func(part []coord.KeyVersion, next string, missing []string) error {
		m := &coordinatorpb.ExportVersionsResponse{ResumeToken: next, MissingNodes: missing}
		for i := range part {
			v := &part[i]
			m.Versions = append(m.Versions, &coordinatorpb.StoredVersion{Key: v.Key, Head: headcodec.AppendHead(nil, &v.Version.Head), Value: v.Version.Value})
		}
		if m.SizeVT() > limit {
			return fmt.Errorf("export %q: %w", part[0].Key, errBatchedValue)
		}
		return stream.Send(m)
	})
}

// ImportVersions writes versions from a backup to the replicas.
func (s *service) ImportVersions(ctx context.Context, req *coordinatorpb.ImportVersionsRequest) (*coordinatorpb.ImportVersionsResponse, error) {
	versions := make([]coord.KeyVersion, len(req.Versions))
	for i, m := range req.Versions {
		head, err := decodeHead(m)
		if err != nil {
			return nil, fmt.Errorf("%w: versions[%d]: %w", coord.ErrInvalidRequest, i, err)
		}
		versions[i] = coord.KeyVersion{Key: m.Key, Version: coord.Version{Head: head, Value: m.Value}}
	}
	if req.AsNew {
		result, err := s.admin.Rewrite(ctx, req.TenantId, versions, admin.RewriteOptions{Plan: req.Plan, OnlyAbsent: req.OnlyAbsent})
		if err != nil {
			return nil, err
		}
		resp := &coordinatorpb.ImportVersionsResponse{Success: true, Written: int64(len(result.Changed)), Kept: result.Kept, Newer: result.Differ, Skipped: result.Skipped}
		if req.Plan {
			resp.ChangedKeys = result.Changed
		}
		return resp, nil
	}
	if req.Plan || req.OnlyAbsent {
		return nil, fmt.Errorf("%w: plan and only_absent need as_new", coord.ErrInvalidRequest)
	}
	result, err := s.admin.Import(ctx, req.TenantId, versions)
	if err != nil {
		return nil, err
	}
	return &coordinatorpb.ImportVersionsResponse{Success: true, Written: result.Written, Kept: result.Kept, Newer: result.Newer}, nil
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
