package storage

import (
	"bytes"
	"context"
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
)

// Catalog updates and then reads the storage node's copy of the topology and the tenant records.
func (c *Client) Catalog(ctx context.Context, req coord.CatalogRequest) (coord.CatalogResponse, error) {
	m, err := unary(ctx, c, "catalog of", c.waits(), c.stub.Catalog, &storagepb.CatalogRequest{
		NodeId: req.NodeID, Uuid: req.UUID, Stamp: stampMessage(req.Stamp), Topology: req.Topology,
		Tenants: tenantMessages(req.Tenants), From: req.From, Limit: int32(req.Limit),
	})
	if err != nil {
		return coord.CatalogResponse{}, err
	}
	resp := coord.CatalogResponse{
		NodeID: strings.Clone(m.NodeId), UUID: strings.Clone(m.Uuid), Epoch: m.Epoch, Stamp: readStamp(m.Stamp),
		Topology: bytes.Clone(m.Topology), Tenants: readTenants(m.Tenants), Checksum: m.Checksum,
	}
	for _, keyspace := range m.Unrecorded {
		resp.Unrecorded = append(resp.Unrecorded, strings.Clone(keyspace))
	}
	return resp, nil
}

// Catalog updates and then reads this node's copy of the topology and the tenant records.
func (s *service) Catalog(ctx context.Context, m *storagepb.CatalogRequest) (*storagepb.CatalogResponse, error) {
	resp, err := s.replica.Catalog(ctx, coord.CatalogRequest{
		NodeID: m.NodeId, UUID: m.Uuid, Stamp: readStamp(m.Stamp), Topology: m.Topology,
		Tenants: readTenants(m.Tenants), From: m.From, Limit: int(m.Limit),
	})
	if err != nil {
		return nil, unaryStatus(err)
	}
	return &storagepb.CatalogResponse{
		NodeId: resp.NodeID, Uuid: resp.UUID, Epoch: resp.Epoch,
		Stamp: stampMessage(resp.Stamp), Topology: resp.Topology,
		Tenants: tenantMessages(resp.Tenants), Checksum: resp.Checksum, Unrecorded: resp.Unrecorded,
	}, nil
}

func stampMessage(s coord.TopologyStamp) *storagepb.TopologyStamp {
	return &storagepb.TopologyStamp{Cluster: s.Cluster, Epoch: s.Epoch, Version: s.Version, Ring: s.Ring}
}

// readStamp and readTenants copy strings, because the strings of a decoded message refer to the message's buffer.
func readStamp(m *storagepb.TopologyStamp) coord.TopologyStamp {
	return coord.TopologyStamp{
		Cluster: strings.Clone(m.GetCluster()), Epoch: m.GetEpoch(), Version: m.GetVersion(), Ring: m.GetRing(),
	}
}

func tenantMessages(records []coord.TenantRecord) (messages []*storagepb.TenantRecord) {
	for _, r := range records {
		messages = append(messages, &storagepb.TenantRecord{
			Id: r.ID, Generation: r.Generation, Deleted: r.Deleted, ReplicationFactor: int32(r.ReplicationFactor),
			Since: r.Since, CreatedAt: r.CreatedAt, UpdatedAt: r.UpdatedAt,
			OperationsPerSecond: r.Limits.OperationsPerSecond, BytesPerSecond: r.Limits.BytesPerSecond,
			Concurrency: r.Limits.Concurrency, StoredBytes: r.Limits.StoredBytes,
		})
	}
	return messages
}

func readTenants(messages []*storagepb.TenantRecord) (records []coord.TenantRecord) {
	for _, m := range messages {
		records = append(records, coord.TenantRecord{
			ID: strings.Clone(m.Id), Generation: m.Generation, Deleted: m.Deleted,
			ReplicationFactor: int(m.ReplicationFactor),
			Since:             m.Since, CreatedAt: m.CreatedAt, UpdatedAt: m.UpdatedAt,
			Limits: coord.TenantLimits{
				OperationsPerSecond: m.OperationsPerSecond, BytesPerSecond: m.BytesPerSecond,
				Concurrency: m.Concurrency, StoredBytes: m.StoredBytes,
			},
		})
	}
	return records
}
