package storage

import (
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/internal/convert"
	pb "github.com/pairdb/coordinator/rpc/internal/storagepb"
)

func stripMessage(_ coord.Header, r coord.StripRequest) *pb.StripRequest {
	return &pb.StripRequest{Before: r.Before, Settled: r.Settled}
}

func readStrip(m *pb.StripRequest) coord.NodeRequest {
	return coord.StripRequest{Before: m.Before, Settled: m.Settled}
}

func strippedMessage(_ coord.StripRequest, r coord.Stripped) *pb.StripResponse {
	unsettled := convert.Each(r.Unsettled, func(v coord.ExpiredVersion) *pb.UnsettledVersion {
		return &pb.UnsettledVersion{Keyspace: v.Keyspace, Version: expiredMessage(v)}
	})
	return &pb.StripResponse{More: r.More, Unsettled: unsettled}
}

func readStripped(_ coord.StripRequest, m *pb.StripResponse) (coord.Stripped, error) {
	unsettled := convert.Each(m.Unsettled, func(m *pb.UnsettledVersion) coord.ExpiredVersion {
		return readVersionIn(strings.Clone(m.Keyspace), m.Version)
	})
	return coord.Stripped{More: m.More, Unsettled: unsettled}, nil
}
