package storage

import (
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/internal/convert"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
)

func descriptionMessage(_ coord.DescribeRequest, d coord.NodeDescription) *storagepb.DescribeResponse {
	return &storagepb.DescribeResponse{
		Id: d.ID, Uuid: d.UUID, Keys: d.Keys, Bytes: d.Bytes, DiskUsedFraction: d.DiskUsedFraction,
		DiskUsed: d.Space.Used, DiskFree: d.Space.Free, DiskReserve: d.Space.Reserve,
		InternalKeys: d.InternalKeys, Zone: d.Zone, Indexes: convert.Each(d.Indexes, indexProgressMessage),
		Generation: d.Generation, Epoch: d.Epoch, Cluster: d.Cluster,
		Damaged: convert.Each(d.Damaged, spanMessage), Stalled: int64(d.Stalled),
		Forfeited: d.LostGeneration, DiskFull: d.DiskFull, Version: d.Version, ErasedBefore: d.ErasedBefore,
		OldestClusterVersion: uint32(d.Supports.Oldest), NewestClusterVersion: uint32(d.Supports.Newest),
	}
}

func readDescription(_ coord.DescribeRequest, m *storagepb.DescribeResponse) (coord.NodeDescription, error) {
	return coord.NodeDescription{
		ID:      m.Id,
		UUID:    m.Uuid,
		Zone:    strings.Clone(m.Zone),
		Version: strings.Clone(m.Version),
		Supports: coord.ClusterVersions{
			Oldest: coord.ClusterVersion(m.OldestClusterVersion),
			Newest: coord.ClusterVersion(m.NewestClusterVersion),
		},
		Keys:             m.Keys,
		InternalKeys:     m.InternalKeys,
		Bytes:            m.Bytes,
		DiskUsedFraction: m.DiskUsedFraction,
		Space:            coord.DiskSpace{Used: m.DiskUsed, Free: m.DiskFree, Reserve: m.DiskReserve},
		Generation:       m.Generation,
		Epoch:            m.Epoch,
		Cluster:          strings.Clone(m.Cluster),
		Damaged:          ring.Union(convert.Each(m.Damaged, readSpan), coord.MaxDamagedSpans),
		Stalled:          time.Duration(m.Stalled),
		LostGeneration:   m.Forfeited,
		ErasedBefore:     m.ErasedBefore,
		DiskFull:         m.DiskFull,
		Indexes:          convert.Each(m.Indexes, readIndexProgress),
	}, nil
}

func sizesMessage(_ coord.SizesRequest, sizes []coord.Usage) *storagepb.SizesResponse {
	resp := new(storagepb.SizesResponse)
	for _, u := range sizes {
		resp.Bytes = append(resp.Bytes, u.Live)
		resp.Overheads = append(resp.Overheads, &storagepb.Overhead{
			LeasesAndReceipts: u.LeasesAndReceipts, Tombstones: u.Tombstones, Transient: u.Transient,
			Leases: u.Leases, EndedLeases: u.EndedLeases, Stamped: u.Stamped,
		})
	}
	return resp
}

func readSizes(req coord.SizesRequest, m *storagepb.SizesResponse) ([]coord.Usage, error) {
	if len(m.Bytes) != len(req.Keyspaces) || len(m.Overheads) != len(req.Keyspaces) {
		return nil, corrupt("%d sizes for %d keyspaces", len(m.Bytes), len(req.Keyspaces))
	}
	sizes := make([]coord.Usage, len(m.Bytes))
	for i, o := range m.Overheads {
		sizes[i] = coord.Usage{
			Live: m.Bytes[i], LeasesAndReceipts: o.LeasesAndReceipts, Tombstones: o.Tombstones, Transient: o.Transient,
			Leases: o.Leases, EndedLeases: o.EndedLeases, Stamped: o.Stamped,
		}
	}
	return sizes, nil
}
