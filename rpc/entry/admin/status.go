package admin

import (
	"cmp"
	"context"
	"strings"

	"github.com/pairdb/coordinator/coord"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/internal/convert"
)

// Judge returns a summary of the cluster's health, and the state of each backing store.
type Judge func([]coord.NodeState) (*pb.Verdict, []*pb.StoreStatus)

// Describe returns the status of a coordinator of the given release, and of the storage nodes. judge may be nil.
func (e *Engine) Describe(ctx context.Context, version string, judge Judge) (*pb.GetStatusResponse, error) {
	nodes, err := e.Status.Nodes(ctx)
	status := e.Status.Status(ctx)
	if err != nil {
		return nil, err
	}
	resp := &pb.GetStatusResponse{
		NodeId:      status.NodeID,
		Version:     version,
		Incarnation: status.Incarnation,
		Epoch:       status.Epoch,
		StartedAt:   status.StartedAt.Unix(),
		InFlight:    int32(status.InFlight),
		Nodes:       convert.Each(nodes, nodeStatusMessage),

		ClockCorrectionMs:    status.ClockCorrection.Milliseconds(),
		MetadataRestorations: status.Catalog.Restorations,
		ClusterVersion:       uint32(coord.ClusterVersionOf(status.Epoch)),
		TargetClusterVersion: uint32(status.TargetVersion),
		Idempotency:          storesMessage(&status.Idempotency),
		LastBackupAt:         status.LastBackup,
		ErasedBefore:         status.ErasedBefore,
		UnrecordedTenants:    convert.Each(status.Catalog.Unrecorded, coord.TenantOfKeyspace),
		DivergedReason:       errorText(cmp.Or(status.Catalog.Diverged, status.Catalog.Fenced)),
	}
	if judge != nil {
		resp.Verdict, resp.Stores = judge(nodes)
	}
	return resp, nil
}

// ListStorageNodes returns the registered storage nodes, ordered by id.
func (s *Service) ListStorageNodes(
	ctx context.Context, _ *pb.ListStorageNodesRequest,
) (*pb.ListStorageNodesResponse, error) {
	nodes, err := s.Engine().Status.Nodes(ctx)
	if err != nil {
		return nil, err
	}
	return &pb.ListStorageNodesResponse{Success: true, Nodes: convert.Each(nodes, nodeMessage)}, nil
}

// ListCoordinators returns the running coordinators, ordered by node id.
func (s *Service) ListCoordinators(
	ctx context.Context, _ *pb.ListCoordinatorsRequest,
) (*pb.ListCoordinatorsResponse, error) {
	running, err := s.Engine().Cluster.Coordinators(ctx)
	if err != nil {
		return nil, err
	}
	resp := &pb.ListCoordinatorsResponse{}
	for _, c := range running {
		resp.Coordinators = append(resp.Coordinators, &pb.CoordinatorInfo{
			NodeId: c.Writer.ID, Version: c.Version, StartedAt: c.StartedAt.Unix(),
			GrpcAddress: c.GRPCAddress, OpsAddress: c.OpsAddress,
		})
	}
	return resp, nil
}

// GetUpgradeStatus returns the cluster version, and the build of every process.
func (s *Service) GetUpgradeStatus(
	ctx context.Context, _ *pb.GetUpgradeStatusRequest,
) (*pb.GetUpgradeStatusResponse, error) {
	u, err := s.Engine().Status.Upgrade(ctx)
	if err != nil {
		return nil, err
	}
	resp := &pb.GetUpgradeStatusResponse{
		ClusterVersion: uint32(u.Current), TargetClusterVersion: uint32(u.Target),
	}
	for _, p := range u.Processes {
		resp.Processes = append(resp.Processes, &pb.ProcessBuild{
			NodeId: p.ID, Kind: p.Kind(), Version: p.Version, OldestClusterVersion: uint32(p.Supports.Oldest),
			NewestClusterVersion: uint32(p.Supports.Newest), Obstacle: errorText(p.Obstacle),
		})
	}
	return resp, nil
}

// FinishUpgrade raises the cluster version to the newest.
func (s *Service) FinishUpgrade(ctx context.Context, _ *pb.FinishUpgradeRequest) (*pb.FinishUpgradeResponse, error) {
	u, raised, err := s.Engine().Status.FinishUpgrade(ctx)
	return &pb.FinishUpgradeResponse{ClusterVersion: uint32(u.Current), Raised: raised}, err
}

// SwitchIdempotencyStore makes this coordinator's idempotency store the cluster's.
func (s *Service) SwitchIdempotencyStore(
	ctx context.Context, req *pb.SwitchIdempotencyStoreRequest,
) (*pb.SwitchIdempotencyStoreResponse, error) {
	names, changed, err := s.Engine().SwitchIdempotency(ctx, req.GetDiscardRecords())
	return &pb.SwitchIdempotencyStoreResponse{Stores: storesMessage(&names), Changed: changed}, err
}

func storesMessage(s *coord.IdempotencyStores) *pb.IdempotencyStores {
	if s.Current.ID == "" {
		return nil
	}
	return &pb.IdempotencyStores{
		Current: s.Current.Place, Previous: s.Previous.Place, RemainingSeconds: int64(s.Remaining.Seconds()),
	}
}

func nodeMessage(n coord.NodeState) *pb.StorageNodeInfo {
	return &pb.StorageNodeInfo{
		NodeId:           n.ID,
		Host:             n.Host,
		Port:             int32(n.Port),
		Status:           string(n.Status),
		VirtualNodes:     int32(n.VirtualNodes),
		KeysCount:        n.Keys,
		DiskUsagePercent: float32(n.DiskUsedFraction * 100),
		Zone:             n.Zone,
		PlacedZone:       n.PlacedZone,
		Group:            n.Group,
	}
}

func nodeStatusMessage(n coord.NodeState) *pb.NodeStatus {
	state := &pb.NodeStatus{
		Node:              nodeMessage(n),
		Version:           n.Version,
		Reachable:         n.Unavailable == nil,
		UnavailableReason: errorText(n.Unavailable),
		LatencyUs:         n.Latency.Microseconds(),

		DamagedShare: n.DamagedShare,
		Rebuilding:   n.Rebuilding,

		Hints:        n.Backlog.Hints,
		HintBytes:    n.Backlog.Bytes,
		DirtyRanges:  int32(n.Backlog.DirtyRanges),
		OldestHintAt: unixOrZero(n.Backlog.Oldest),
	}
	if n.ClockKnown {
		state.ClockOffsetMs = new(n.ClockOffset.Milliseconds())
	}
	return state
}

// errorText returns the text of an error as valid UTF-8, and "" for nil.
func errorText(err error) string {
	if err == nil {
		return ""
	}
	return strings.ToValidUTF8(err.Error(), "\uFFFD")
}
