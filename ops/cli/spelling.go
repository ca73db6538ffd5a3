package cli

import (
	"context"

	"github.com/pairdb/coordinator/ops/internal/remote"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry/spelling"
)

// otherSpelling returns an existing key that only spells the integers of a key in another way, or "".
// It serves a hint, so a read that fails is no error.
func (g *keyCommands) otherSpelling(ctx context.Context, key string) string {
	for _, other := range spelling.Others(key) {
		switch err := g.probe(ctx, other); {
		case err == nil:
			return other
		case !isAbsent(err) && remote.Reason(err) != "FORBIDDEN":
			return "" // Each further read might wait for its timeout.
		}
	}
	return ""
}

// probe reads a key, and drops its value.
func (g *keyCommands) probe(ctx context.Context, key string) error {
	request := &pb.ReadKeyValueRequest{TenantId: g.conn.tenant, Key: key, Consistency: g.conn.consistency}
	_, err := call(ctx, g.conn, pb.CoordinatorServiceClient.ReadKeyValue, request)
	return err
}

func isAbsent(err error) bool { return remote.Reason(err) == "KEY_NOT_FOUND" }
