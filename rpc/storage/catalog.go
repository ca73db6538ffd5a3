package storage

import (
	"bytes"
	"context"
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/internal/convert"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
)

// Catalog updates and then reads the storage node's copy of the topology and the tenant records.
func (c *Client) Catalog(ctx context.Context, req coord.CatalogRequest) (coord.CatalogResponse, error) {
	m, err := unary(ctx, c, "catalog of", c.waits(), c.stub.Catalog, &storagepb.CatalogRequest{
		NodeId: req.NodeID, Uuid: req.UUID, Stamp: stampMessage(req.Stamp), Topology: req.Topology,
		Tenants: convert.Each(req.Tenants, tenantMessage), From: req.From, Limit: int32(req.Limit),
		ChangedSince: req.ChangedSince,
	})
	if err != nil {
		return coord.CatalogResponse{}, err
	}
	return coord.CatalogResponse{
		NodeID: strings.Clone(m.NodeId), UUID: strings.Clone(m.Uuid), Epoch: m.Epoch, Stamp: readStamp(m.Stamp),
		Topology: bytes.Clone(m.Topology), Tenants: convert.Each(m.Tenants, readTenant), Checksum: m.Checksum,
		Unrecorded: convert.Each(m.Unrecorded, strings.Clone), OnlyChanges: m.OnlyChanges,
	}, nil
}

// Catalog updates and then reads this node's copy of the topology and the tenant records.
func (s *service) Catalog(ctx context.Context, m *storagepb.CatalogRequest) (*storagepb.CatalogResponse, error) {
	resp, err := s.replica.Catalog(ctx, coord.CatalogRequest{
		NodeID: m.NodeId, UUID: m.Uuid, Stamp: readStamp(m.Stamp), Topology: m.Topology,
		Tenants: convert.Each(m.Tenants, readTenant), From: m.From, Limit: int(m.Limit), ChangedSince: m.ChangedSince,
	})
	if err != nil {
		return nil, unaryStatus(err)
	}
	return &storagepb.CatalogResponse{
		NodeId: resp.NodeID, Uuid: resp.UUID, Epoch: resp.Epoch,
		Stamp: stampMessage(resp.Stamp), Topology: resp.Topology,
		Tenants: convert.Each(resp.Tenants, tenantMessage), Checksum: resp.Checksum, Unrecorded: resp.Unrecorded,
		OnlyChanges: resp.OnlyChanges,
	}, nil
}

func stampMessage(s coord.TopologyStamp) *storagepb.TopologyStamp {
	return &storagepb.TopologyStamp{Cluster: s.Cluster, Epoch: s.Epoch, Version: s.Version, Ring: s.Ring}
}

// readStamp and readTenant copy strings, because the strings of a decoded message refer to the message's buffer.
func readStamp(m *storagepb.TopologyStamp) coord.TopologyStamp {
	return coord.TopologyStamp{
		Cluster: strings.Clone(m.GetCluster()), Epoch: m.GetEpoch(), Version: m.GetVersion(), Ring: m.GetRing(),
	}
}

func tenantMessage(r coord.TenantRecord) *storagepb.TenantRecord {
	return &storagepb.TenantRecord{
		Id: r.ID, Generation: r.Generation, Deleted: r.Deleted, ReplicationFactor: int32(r.ReplicationFactor),
		Since: r.Since, CreatedAt: r.CreatedAt, UpdatedAt: r.UpdatedAt, PartitionBy: uint32(r.PartitionBy),
		Frozen: r.Frozen, Audit: r.Audit,
		OperationsPerSecond: r.Limits.OperationsPerSecond, BytesPerSecond: r.Limits.BytesPerSecond,
		Concurrency: r.Limits.Concurrency, StoredBytes: r.Limits.StoredBytes,
	}
}

func readTenant(m *storagepb.TenantRecord) coord.TenantRecord {
	return coord.TenantRecord{
		ID: strings.Clone(m.Id), Generation: m.Generation, Deleted: m.Deleted,
		ReplicationFactor: int(m.ReplicationFactor), PartitionBy: ring.PartitionRule(m.PartitionBy),
		Frozen: m.Frozen, Audit: m.Audit,
		Since: m.Since, CreatedAt: m.CreatedAt, UpdatedAt: m.UpdatedAt,
		Limits: coord.TenantLimits{
			OperationsPerSecond: m.OperationsPerSecond, BytesPerSecond: m.BytesPerSecond,
			Concurrency: m.Concurrency, StoredBytes: m.StoredBytes,
		},
	}
}
