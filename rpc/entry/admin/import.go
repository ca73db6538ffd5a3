package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/guard"
	"github.com/pairdb/coordinator/coord/headcodec"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry/check"
)

// maxImports is how many imports and undos a coordinator runs at once. Further ones wait.
const maxImports = 4

// ImportVersions writes each version from a backup to a quorum. A replica that holds a higher version
// keeps the higher version. No limit for clients applies, because whatever a cluster has held must be restorable.
func (s *Service) ImportVersions(
	ctx context.Context, req *pb.ImportVersionsRequest,
) (*pb.ImportVersionsResponse, error) {
	if req.AsNew || req.Plan || req.OnlyAbsent {
		// These fields cannot be ignored, because a plan would then write.
		return nil, check.Invalid("as_new, plan and only_absent were removed: use UndoChanges, or coordinator undo")
	}
	versions := make([]coord.KeyVersion, len(req.Versions))
	for i, m := range req.Versions {
		head, err := decodeHead(m.GetHead())
		if err != nil {
			return nil, check.Invalid("versions[%d]: %w", i, err)
		}
		versions[i] = coord.KeyVersion{
			Key: m.Key, Version: coord.Version{Head: head, Value: m.Value}, Undecided: m.Undecided,
		}
	}
	if err := check.Tenant(req.TenantId); err != nil {
		return nil, err
	}
	for i := range versions {
		if err := check.Version(versions[i].Key, &versions[i].Version); err != nil {
			return nil, check.Invalid("versions[%d]: %w", i, err)
		}
	}
	if err := s.beginImport(ctx); err != nil {
		return nil, err
	}
	defer s.endImport()
	if req.Keyspace != "" { // The tenant may be deleted during a restore, and another customer may get its id.
		ctx = guard.With(ctx, fence{guard.Of(ctx), guard.Keyspace(req.Keyspace)})
	}
	if err := s.Engine().Indexes.ForgetChecks(ctx, req.TenantId); err != nil {
		return nil, err
	}
	var changed []string
	if req.KeepAfter != 0 {
		var err error
		if changed, err = s.Engine().Backups.Diverged(ctx, req.TenantId, versions, req.KeepAfter); err != nil {
			return nil, err
		}
		versions = slices.DeleteFunc(versions, func(v coord.KeyVersion) bool { return slices.Contains(changed, v.Key) })
	}
	result, err := s.Engine().Backups.Import(ctx, req.TenantId, versions)
	if err != nil {
		return nil, err
	}
	left := int64(len(changed))
	for i := range changed {
		changed[i] = strings.Clone(changed[i]) // The response outlives the request's buffer.
	}
	return &pb.ImportVersionsResponse{
		Success: true, Written: result.Written, Kept: result.Kept + left, Newer: result.Newer + left,
		ChangedKeys: changed,
	}, nil
}

// beginImport waits until fewer than maxImports are running. After a success, the caller must call endImport.
func (s *Service) beginImport(ctx context.Context) error {
	select {
	case s.imports <- struct{}{}:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%w: %d imports are in progress", coord.ErrOverloaded, maxImports)
	}
}

func (s *Service) endImport() { <-s.imports }

func decodeHead(encoded []byte) (coord.Head, error) {
	head, rest, err := headcodec.DecodeHead(encoded, nil)
	if err == nil && len(rest) > 0 {
		err = fmt.Errorf("head has %d trailing bytes", len(rest))
	}
	return head, err
}
