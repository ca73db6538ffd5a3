package storage

import (
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/rpc/internal/storagepb"
)

// Polls responds like a node of release 0.3.0.
func (s *service) Polls(storagepb.StorageService_PollsServer) error {
	return status.Error(codes.Unimplemented, "unknown method Polls")
}
