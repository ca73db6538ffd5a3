package grpcapi

import (
	"google.golang.org/grpc"

	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
)

func (s *service) WatchKeys(
	req *coordinatorpb.WatchKeysRequest, stream grpc.ServerStreamingServer[coordinatorpb.WatchKeysResponse],
) error {
	return s.gate.Watch(stream.Context(), &entry.WatchRequest{
		Tenant: req.TenantId, Prefix: req.Prefix, Token: req.ResumeToken,
		IncludeValues: req.IncludeValues, FromNow: req.FromNow,
	}, func(u *entry.WatchUpdate) error { return stream.Send(WatchMessage(u)) })
}

// WatchMessage converts one batch of changed keys from a watch to the gRPC message.
func WatchMessage(u *entry.WatchUpdate) *coordinatorpb.WatchKeysResponse {
	resp := &coordinatorpb.WatchKeysResponse{
		Changes: make([]*coordinatorpb.KeyChange, len(u.Keys)), ResumeToken: u.Token, Resync: u.Resync,
	}
	for i := range u.Keys {
		k := &u.Keys[i]
		resp.Changes[i] = &coordinatorpb.KeyChange{
			Key: k.Key, Value: k.Value, Type: k.Type, Version: k.Version, Deleted: k.Deleted,
			Expired: k.Expired, ValueOmitted: k.Omitted,
		}
		if !k.UpdatedAt.IsZero() {
			resp.Changes[i].UpdatedAt = k.UpdatedAt.UnixMilli()
		}
		if !k.Expires.IsZero() {
			resp.Changes[i].ExpiresAtMs = k.Expires.UnixMilli()
		}
	}
	return resp
}
