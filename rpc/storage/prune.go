package storage

import (
	"context"
	"errors"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/internal/convert"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
)

// Prune implements coord.Pruner.
func (c *Client) Prune(ctx context.Context, req coord.PruneRequest) (coord.PruneResponse, error) {
	resp, err := unary(ctx, c, "prune", c.waits(), c.stub.Prune, &storagepb.PruneRequest{
		Topology: stampMessage(req.Topology), Generation: req.Generation, Keyspace: req.Keyspace, Start: req.Start,
		Deleted: req.Deleted, Spans: convert.Each(req.Spans, spanMessage), Since: req.Since,
	})
	if err != nil {
		return coord.PruneResponse{}, err
	}
	return coord.PruneResponse{
		Keyspace: resp.Keyspace, Start: resp.Start, Incarnation: resp.Incarnation,
		Visited: resp.Visited, Dropped: resp.Dropped, NodeKeys: resp.NodeKeys, KeyspaceBytes: resp.KeyspaceBytes,
	}, nil
}

// Prune drops some keys of a deleted tenant, or of ranges that have moved away.
func (s *service) Prune(ctx context.Context, req *storagepb.PruneRequest) (*storagepb.PruneResponse, error) {
	resp, err := s.replica.Prune(ctx, coord.PruneRequest{
		Topology: readStamp(req.Topology), Generation: req.Generation, Keyspace: req.Keyspace, Start: req.Start,
		Deleted: req.Deleted, Spans: convert.Each(req.Spans, readSpan), Since: req.Since,
	})
	if stale, ok := errors.AsType[*coord.StaleRingError](err); ok {
		return &storagepb.PruneResponse{StaleEpoch: stale.Epoch}, nil
	}
	if err != nil {
		return nil, unaryStatus(err)
	}
	return &storagepb.PruneResponse{
		Keyspace: resp.Keyspace, Start: resp.Start, Incarnation: resp.Incarnation,
		Visited: resp.Visited, Dropped: resp.Dropped, NodeKeys: resp.NodeKeys, KeyspaceBytes: resp.KeyspaceBytes,
	}, nil
}
