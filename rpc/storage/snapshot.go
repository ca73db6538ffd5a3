package storage

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
)

// Hold makes the node take a snapshot, and stop committing.
func (c *Client) Hold(ctx context.Context, req coord.HoldRequest) (coord.Moment, error) {
	resp, err := unary(ctx, c, "hold the commits of", failFast, c.stub.Hold, &storagepb.HoldRequest{
		Snapshot: uint64(req.Snapshot), Limit: int64(req.Limit), Epoch: req.Epoch, Generation: req.Generation,
	})
	if resp.GetPromisesOpen() {
		return coord.Moment{}, fmt.Errorf("hold the commits of %s: %w", c.opts.name(), coord.ErrPromisesOpen)
	}
	return readMoment(resp.GetAt()), err
}

// Hold takes a snapshot, and stops the replica's commits.
func (s *service) Hold(ctx context.Context, req *storagepb.HoldRequest) (*storagepb.HoldResponse, error) {
	if req.Snapshot == 0 {
		return nil, status.Error(codes.InvalidArgument, "the snapshot has no id")
	}
	at, err := s.replica.Hold(ctx, coord.HoldRequest{
		Snapshot: coord.SnapshotID(req.Snapshot), Limit: time.Duration(req.Limit),
		Epoch: req.Epoch, Generation: req.Generation,
	})
	if errors.Is(err, coord.ErrPromisesOpen) {
		return &storagepb.HoldResponse{PromisesOpen: true}, nil
	}
	if err != nil && epochOf(err) == 0 {
		return nil, unaryStatus(err)
	}
	return &storagepb.HoldResponse{At: momentMessage(at), StaleEpoch: epochOf(err)}, nil
}

// Release lets the node commit again.
func (c *Client) Release(ctx context.Context, id coord.SnapshotID, base coord.NodeMark) (coord.Delta, error) {
	resp, err := unary(ctx, c, "release the commits of", failFast, c.stub.Release,
		&storagepb.ReleaseRequest{Snapshot: uint64(id), Base: markMessage(base)})
	lineage := coord.Lineage(min(resp.GetLineage(), math.MaxUint8))
	return coord.Delta{Lineage: lineage, Known: resp.GetKnown(), Keyspaces: resp.GetKeyspaces()}, err
}

// Release lets the replica commit again.
func (s *service) Release(ctx context.Context, req *storagepb.ReleaseRequest) (*storagepb.ReleaseResponse, error) {
	delta, err := s.replica.Release(ctx, coord.SnapshotID(req.Snapshot), readMark(req.Base))
	return &storagepb.ReleaseResponse{
		Lineage: uint32(delta.Lineage), Known: delta.Known, Keyspaces: delta.Keyspaces,
	}, unaryStatus(err)
}

// CloseSnapshot ends a snapshot of the node.
func (c *Client) CloseSnapshot(ctx context.Context, mark coord.NodeMark, remember bool) error {
	_, err := unary(ctx, c, "close the snapshot of", c.waits(), c.stub.CloseSnapshot,
		&storagepb.CloseSnapshotRequest{Mark: markMessage(mark), Remember: remember})
	return err
}

// CloseSnapshot ends a snapshot of the replica.
func (s *service) CloseSnapshot(
	ctx context.Context, req *storagepb.CloseSnapshotRequest,
) (*storagepb.CloseSnapshotResponse, error) {
	err := s.replica.CloseSnapshot(ctx, readMark(req.Mark), req.Remember)
	return new(storagepb.CloseSnapshotResponse), unaryStatus(err)
}

func markMessage(m coord.NodeMark) *storagepb.NodeMark {
	return &storagepb.NodeMark{Snapshot: uint64(m.Snapshot), At: momentMessage(m.At)}
}

func readMark(m *storagepb.NodeMark) coord.NodeMark {
	return coord.NodeMark{Snapshot: coord.SnapshotID(m.GetSnapshot()), At: readMoment(m.GetAt())}
}
