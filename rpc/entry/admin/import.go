package admin

import (
	"context"
	"errors"
	"fmt"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/headcodec"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry/check"
)

// maxImports is how many imports a coordinator runs at once. Further imports wait.
const maxImports = 4

// ImportVersions writes each version from a backup to a quorum. Without AsNew, a replica that holds a higher version
// keeps the higher version. No limit for clients applies, because whatever a cluster has held must be restorable.
func (s *Service) ImportVersions(
	ctx context.Context, req *pb.ImportVersionsRequest,
) (*pb.ImportVersionsResponse, error) {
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
	if !req.AsNew && (req.Plan || req.OnlyAbsent) {
		return nil, check.Invalid("plan and only_absent need as_new")
	}
	if err := check.Tenant(req.TenantId); err != nil {
		return nil, err
	}
	for i := range versions {
		if err := check.Version(versions[i].Key, &versions[i].Version); err != nil {
			return nil, check.Invalid("versions[%d]: %w", i, err)
		}
	}
	select {
	case s.imports <- struct{}{}:
		defer func() { <-s.imports }()
	case <-ctx.Done():
		return nil, fmt.Errorf("%w: %d imports are in progress", coord.ErrOverloaded, maxImports)
	}
	if req.AsNew {
		return s.Engine().rewriteAll(ctx, req, versions)
	}
	result, err := s.Engine().Backups.Import(ctx, req.TenantId, versions)
	if err != nil {
		return nil, err
	}
	return &pb.ImportVersionsResponse{
		Success: true, Written: result.Written, Kept: result.Kept, Newer: result.Newer,
	}, nil
}

func decodeHead(m *pb.StoredVersion) (coord.Head, error) {
	if m == nil {
		return coord.Head{}, errors.New("it is absent")
	}
	head, rest, err := headcodec.DecodeHead(m.Head, nil)
	if err == nil && len(rest) > 0 {
		err = fmt.Errorf("head has %d trailing bytes", len(rest))
	}
	return head, err
}
