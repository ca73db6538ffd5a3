package storage

import (
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
)

func topologyIDMessage(s coord.TopologyID) *storagepb.TopologyStamp {
	return &storagepb.TopologyStamp{Cluster: s.Cluster, Epoch: s.Epoch, Version: s.Version, Ring: s.Ring}
}

// readTopologyID and readTenant copy strings, because the strings of a decoded message refer to the message's buffer.
func readTopologyID(m *storagepb.TopologyStamp) coord.TopologyID {
	return coord.TopologyID{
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
