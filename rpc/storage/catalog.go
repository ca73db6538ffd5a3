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
		Closed: r.State.Closed, Restore: restoreMessage(r.State.Restore), Undone: undoneMessages(r.State.Undone),
		ClosedForUndo:       r.State.ClosedForUndo,
		BegunUndo:           r.State.BegunUndo,
		OperationsPerSecond: r.Limits.OperationsPerSecond, BytesPerSecond: r.Limits.BytesPerSecond,
		Concurrency: r.Limits.Concurrency, StoredBytes: r.Limits.StoredBytes,
	}
}

func readTenant(m *storagepb.TenantRecord) coord.TenantRecord {
	return coord.TenantRecord{
		ID: strings.Clone(m.Id), Generation: m.Generation, Deleted: m.Deleted,
		ReplicationFactor: int(m.ReplicationFactor), PartitionBy: ring.PartitionRule(m.PartitionBy),
		Frozen: m.Frozen, Audit: m.Audit,
		State: coord.TenantState{
			Closed: m.Closed, ClosedForUndo: strings.Clone(m.ClosedForUndo), BegunUndo: strings.Clone(m.BegunUndo),
			Restore: readRestore(m.Restore), Undone: readUndone(m.Undone),
		},
		Since: m.Since, CreatedAt: m.CreatedAt, UpdatedAt: m.UpdatedAt,
		Limits: coord.TenantLimits{
			OperationsPerSecond: m.OperationsPerSecond, BytesPerSecond: m.BytesPerSecond,
			Concurrency: m.Concurrency, StoredBytes: m.StoredBytes,
		},
	}
}

func restoreMessage(s coord.RestoreState) *storagepb.RestoreState {
	if s == (coord.RestoreState{}) {
		return nil
	}
	return &storagepb.RestoreState{
		Origin: s.Origin, RecordsKeyspace: s.RecordsKeyspace, Restored: s.Restored, Restoring: s.Restoring,
		Reopens: s.Reopens, Moment: s.Moment, Newest: s.Newest,
	}
}

func readRestore(m *storagepb.RestoreState) coord.RestoreState {
	return coord.RestoreState{
		Origin: strings.Clone(m.GetOrigin()), RecordsKeyspace: strings.Clone(m.GetRecordsKeyspace()),
		Restored: strings.Clone(m.GetRestored()), Restoring: strings.Clone(m.GetRestoring()), Reopens: m.GetReopens(),
		Moment: m.GetMoment(), Newest: m.GetNewest(),
	}
}

func undoneMessages(periods coord.UndonePeriods) (all []*storagepb.UndonePeriod) {
	if periods == (coord.UndonePeriods{}) {
		return nil
	}
	for _, p := range periods {
		all = append(all, &storagepb.UndonePeriod{From: p.From, To: p.To, Until: p.Until})
	}
	return all
}

func readUndone(all []*storagepb.UndonePeriod) (periods coord.UndonePeriods) {
	for i, m := range all[:min(len(all), len(periods))] {
		periods[i] = coord.UndonePeriod{From: m.GetFrom(), To: m.GetTo(), Until: m.GetUntil()}
	}
	return periods
}
