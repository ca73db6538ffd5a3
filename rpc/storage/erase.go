package storage

import (
	"context"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
)

// Erase implements coord.Eraser.
func (c *Client) Erase(ctx context.Context, req coord.EraseRequest) (coord.EraseResponse, error) {
	resp, err := unary(ctx, c, "erase the dead values of", c.waits(), c.stub.Erase, &storagepb.EraseRequest{
		Generation: req.Generation, Deadline: int64(req.Deadline), Settled: req.Settled, Compact: req.Compact,
	})
	if err != nil {
		return coord.EraseResponse{}, err
	}
	return coord.EraseResponse{
		HoldsExpired: resp.HoldsExpired, Left: int(resp.Left), Waiting: resp.Waiting, Failure: resp.Failure,
	}, nil
}

// Erase steers the removal of dead values from the node's files.
func (s *service) Erase(ctx context.Context, req *storagepb.EraseRequest) (*storagepb.EraseResponse, error) {
	resp, err := s.replica.Erase(ctx, coord.EraseRequest{
		Generation: req.Generation, Deadline: time.Duration(req.Deadline), Settled: req.Settled, Compact: req.Compact,
	})
	if err != nil {
		return nil, unaryStatus(err)
	}
	return &storagepb.EraseResponse{
		HoldsExpired: resp.HoldsExpired, Left: uint32(resp.Left), Waiting: resp.Waiting,
		Failure: strings.ToValidUTF8(resp.Failure, "\uFFFD"),
	}, nil
}
