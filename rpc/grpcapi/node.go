package grpcapi

import (
	"cmp"
	"context"
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry/admin"
)

func (s *service) AddStorageNode(
	ctx context.Context, req *coordinatorpb.AddStorageNodeRequest,
) (*coordinatorpb.AddStorageNodeResponse, error) {
	migration, message, err := s.admin.AddNode(ctx, *nodeToAdd(req))
	if err != nil {
		return nil, err
	}
	return &coordinatorpb.AddStorageNodeResponse{
		Success: true, NodeId: req.NodeId, MigrationId: migration, Message: message,
	}, nil
}

func (s *service) RemoveStorageNode(
	ctx context.Context, req *coordinatorpb.RemoveStorageNodeRequest,
) (*coordinatorpb.RemoveStorageNodeResponse, error) {
	migration, message, err := s.admin.RemoveNode(ctx, *nodeToRemove(req))
	if err != nil {
		return nil, err
	}
	return &coordinatorpb.RemoveStorageNodeResponse{
		Success: true, NodeId: req.NodeId, MigrationId: migration, Message: message,
	}, nil
}

func (s *service) AcceptOlderDisks(
	ctx context.Context, req *coordinatorpb.AcceptOlderDisksRequest,
) (*coordinatorpb.AcceptOlderDisksResponse, error) {
	accepted, err := s.admin.AcceptOlder(ctx, req.NodeIds)
	if err != nil {
		return nil, err
	}
	return &coordinatorpb.AcceptOlderDisksResponse{AcceptedNodeIds: accepted}, nil
}

func (s *service) RecoverMetadata(
	ctx context.Context, req *coordinatorpb.RecoverMetadataRequest,
) (*coordinatorpb.RecoverMetadataResponse, error) {
	var nodes []coord.StorageNode
	for _, n := range req.Nodes {
		nodes = append(nodes, coord.StorageNode{Host: n.GetHost(), Port: int(n.GetPort())})
	}
	r, err := s.admin.Recover(ctx, nodes, req.Plan)
	if err != nil {
		return nil, err
	}
	resp := &coordinatorpb.RecoverMetadataResponse{
		Cluster: r.Cluster, Needed: r.Needed, StoredEpoch: r.StoredEpoch, Epoch: r.Epoch,
		Tenants: int32(r.Tenants), Deletions: int32(r.Deletions),
	}
	for i := range r.Nodes {
		resp.Nodes = append(resp.Nodes, nodeStatusMessage(&r.Nodes[i]))
	}
	return resp, nil
}

func (s *service) ApplyZones(
	ctx context.Context, _ *coordinatorpb.ApplyZonesRequest,
) (*coordinatorpb.ApplyZonesResponse, error) {
	migration, err := s.admin.Engine().Members.ApplyZones(ctx)
	if err != nil {
		return nil, err
	}
	return &coordinatorpb.ApplyZonesResponse{MigrationId: migration.ID}, nil
}

func (s *service) PlanNodeChange(
	ctx context.Context, req *coordinatorpb.PlanNodeChangeRequest,
) (*coordinatorpb.PlanNodeChangeResponse, error) {
	plan, err := s.admin.Plan(ctx, admin.ChangeToPlan{
		Add: nodeToAdd(req.Add), Remove: nodeToRemove(req.Remove), Zones: req.Zones,
	})
	if err != nil {
		return nil, err
	}
	resp := &coordinatorpb.PlanNodeChangeResponse{Ranges: int64(plan.Ranges), Keys: plan.Keys, Bytes: plan.Bytes}
	for _, m := range plan.Moves {
		resp.Moves = append(resp.Moves, &coordinatorpb.PlannedMove{
			FromNodeId: m.From, ToNodeId: m.To, Ranges: int64(m.Ranges), Keys: m.Keys, Bytes: m.Bytes,
		})
	}
	for _, n := range plan.Nodes {
		resp.Nodes = append(resp.Nodes, &coordinatorpb.PlannedNode{
			NodeId: n.ID, KeysBefore: n.KeysBefore, KeysAfter: n.KeysAfter,
			ShareBefore: n.ShareBefore, ShareAfter: n.ShareAfter,
		})
	}
	return resp, nil
}

func nodeToAdd(req *coordinatorpb.AddStorageNodeRequest) *admin.NodeToAdd {
	if req == nil {
		return nil
	}
	return &admin.NodeToAdd{
		ID: req.NodeId, Host: req.Host, Port: req.Port, VirtualNodes: req.VirtualNodes,
		Zone: req.Zone, AcceptDataLoss: req.AcceptDataLoss,
	}
}

func nodeToRemove(req *coordinatorpb.RemoveStorageNodeRequest) *admin.NodeToRemove {
	if req == nil {
		return nil
	}
	return &admin.NodeToRemove{ID: req.NodeId, Force: req.Force, AcceptDataLoss: req.AcceptDataLoss}
}

func (s *service) ListStorageNodes(
	ctx context.Context, _ *coordinatorpb.ListStorageNodesRequest,
) (*coordinatorpb.ListStorageNodesResponse, error) {
	nodes, err := s.admin.Engine().Status.Nodes(ctx)
	if err != nil {
		return nil, err
	}
	resp := &coordinatorpb.ListStorageNodesResponse{Success: true}
	for i := range nodes {
		resp.Nodes = append(resp.Nodes, nodeMessage(&nodes[i]))
	}
	return resp, nil
}

func (s *service) GetStatus(
	ctx context.Context, _ *coordinatorpb.GetStatusRequest,
) (*coordinatorpb.GetStatusResponse, error) {
	nodes, err := s.admin.Engine().Status.Nodes(ctx)
	status := s.admin.Engine().Status.Status(ctx)
	if err != nil {
		return nil, err
	}
	resp := &coordinatorpb.GetStatusResponse{
		NodeId:      status.NodeID,
		Version:     s.opts.Version,
		Incarnation: status.Incarnation,
		Epoch:       status.Epoch,
		StartedAt:   status.StartedAt.Unix(),
		InFlight:    int32(status.InFlight),

		ClockCorrectionMs:    status.ClockCorrection.Milliseconds(),
		MetadataRestorations: status.Catalog.Restorations,
		ClusterVersion:       uint32(coord.ClusterVersionOf(status.Epoch)),
		TargetClusterVersion: uint32(status.TargetVersion),
		Idempotency:          storesMessage(&status.Idempotency),
		LastBackupAt:         status.LastBackup,
	}
	if err := cmp.Or(status.Catalog.Diverged, status.Catalog.Fenced); err != nil {
		resp.DivergedReason = err.Error()
	}
	for _, keyspace := range status.Catalog.Unrecorded {
		resp.UnrecordedTenants = append(resp.UnrecordedTenants, coord.TenantOfKeyspace(keyspace))
	}
	if s.opts.Judge != nil {
		resp.Verdict, resp.Stores = s.opts.Judge(nodes)
	}
	for i := range nodes {
		resp.Nodes = append(resp.Nodes, nodeStatusMessage(&nodes[i]))
	}
	return resp, nil
}

func (s *service) ListCoordinators(
	ctx context.Context, _ *coordinatorpb.ListCoordinatorsRequest,
) (*coordinatorpb.ListCoordinatorsResponse, error) {
	running, err := s.admin.Engine().Cluster.Coordinators(ctx)
	if err != nil {
		return nil, err
	}
	resp := &coordinatorpb.ListCoordinatorsResponse{}
	for _, c := range running {
		resp.Coordinators = append(resp.Coordinators, &coordinatorpb.CoordinatorInfo{
			NodeId: c.Writer.ID, Version: c.Version, StartedAt: c.StartedAt.Unix(),
			GrpcAddress: c.GRPCAddress, OpsAddress: c.OpsAddress,
		})
	}
	return resp, nil
}

func (s *service) GetUpgradeStatus(
	ctx context.Context, _ *coordinatorpb.GetUpgradeStatusRequest,
) (*coordinatorpb.GetUpgradeStatusResponse, error) {
	u, err := s.admin.Engine().Status.Upgrade(ctx)
	if err != nil {
		return nil, err
	}
	resp := &coordinatorpb.GetUpgradeStatusResponse{
		ClusterVersion: uint32(u.Current), TargetClusterVersion: uint32(u.Target),
	}
	for _, p := range u.Processes {
		build := &coordinatorpb.ProcessBuild{
			NodeId: p.ID, Kind: p.Kind(), Version: p.Version, OldestClusterVersion: uint32(p.Supports.Oldest),
			NewestClusterVersion: uint32(p.Supports.Newest),
		}
		if p.Obstacle != nil {
			build.Obstacle = strings.ToValidUTF8(p.Obstacle.Error(), "\uFFFD")
		}
		resp.Processes = append(resp.Processes, build)
	}
	return resp, nil
}

func (s *service) FinishUpgrade(
	ctx context.Context, _ *coordinatorpb.FinishUpgradeRequest,
) (*coordinatorpb.FinishUpgradeResponse, error) {
	u, raised, err := s.admin.Engine().Status.FinishUpgrade(ctx)
	if err != nil {
		return nil, err
	}
	return &coordinatorpb.FinishUpgradeResponse{ClusterVersion: uint32(u.Current), Raised: raised}, nil
}

func (s *service) SwitchIdempotencyStore(
	ctx context.Context, req *coordinatorpb.SwitchIdempotencyStoreRequest,
) (*coordinatorpb.SwitchIdempotencyStoreResponse, error) {
	names, changed, err := s.admin.Engine().SwitchIdempotency(ctx, req.GetDiscardRecords())
	if err != nil {
		return nil, err
	}
	return &coordinatorpb.SwitchIdempotencyStoreResponse{Stores: storesMessage(&names), Changed: changed}, nil
}

func storesMessage(s *coord.IdempotencyStores) *coordinatorpb.IdempotencyStores {
	if s.Current.ID == "" {
		return nil
	}
	return &coordinatorpb.IdempotencyStores{
		Current: s.Current.Place, Previous: s.Previous.Place, RemainingSeconds: int64(s.Remaining.Seconds()),
	}
}

func nodeMessage(n *coord.NodeState) *coordinatorpb.StorageNodeInfo {
	return &coordinatorpb.StorageNodeInfo{
		NodeId:           n.ID,
		Host:             n.Host,
		Port:             int32(n.Port),
		Status:           string(n.Status),
		VirtualNodes:     int32(n.VirtualNodes),
		KeysCount:        n.Keys,
		DiskUsagePercent: float32(n.DiskUsedFraction * 100),
		Zone:             n.Zone,
		PlacedZone:       n.PlacedZone,
	}
}

func nodeStatusMessage(n *coord.NodeState) *coordinatorpb.NodeStatus {
	state := &coordinatorpb.NodeStatus{
		Node:      nodeMessage(n),
		Version:   n.Version,
		Reachable: n.Unavailable == nil,
		LatencyUs: n.Latency.Microseconds(),

		DamagedShare: n.DamagedShare,
		Rebuilding:   n.Rebuilding,

		Hints:       n.Backlog.Hints,
		HintBytes:   n.Backlog.Bytes,
		DirtyRanges: int32(n.Backlog.DirtyRanges),
	}
	if n.ClockKnown {
		ms := n.ClockOffset.Milliseconds()
		state.ClockOffsetMs = &ms
	}
	if !n.Backlog.Oldest.IsZero() {
		state.OldestHintAt = n.Backlog.Oldest.Unix()
	}
	if n.Unavailable != nil {
		state.UnavailableReason = strings.ToValidUTF8(n.Unavailable.Error(), "\uFFFD")
	}
	return state
}
