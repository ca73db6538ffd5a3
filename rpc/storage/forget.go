package storage

import (
	"context"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
)

// Forget implements coord.Forgetter.
func (c *Client) Forget(ctx context.Context, req coord.ForgetRequest) (coord.ForgetResponse, error) {
	resp, err := unary(ctx, c, "forget the stamped keys of", c.waits(), c.stub.Forget, &storagepb.ForgetRequest{
		Epoch: req.Epoch, Generation: req.Generation, Raise: req.Raise, Drop: req.Drop, Keyspaces: req.Keyspaces,
	})
	if err != nil {
		return coord.ForgetResponse{}, err
	}
	return coord.ForgetResponse{Horizon: resp.Horizon, Highest: resp.Highest, Keyspaces: resp.Keyspaces}, nil
}

// Forget raises the node's horizon, and drops stamped keys.
func (s *service) Forget(ctx context.Context, req *storagepb.ForgetRequest) (*storagepb.ForgetResponse, error) {
	resp, err := s.replica.Forget(ctx, coord.ForgetRequest{
		Epoch: req.Epoch, Generation: req.Generation, Raise: req.Raise, Drop: req.Drop, Keyspaces: req.Keyspaces,
	})
	if err != nil {
		return nil, unaryStatus(err)
	}
	return &storagepb.ForgetResponse{Horizon: resp.Horizon, Highest: resp.Highest, Keyspaces: resp.Keyspaces}, nil
}
