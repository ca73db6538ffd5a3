package storage

import (
	"context"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/internal/convert"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
)

// maxExpected bounds the ids in a roll call.
const maxExpected = 4096

// Session returns 0 unless both streams of operations take calls. Otherwise the number rises with each reconnection.
func (c *Client) Session() uint64 {
	if c.small.down.Load() != nil || c.large.down.Load() != nil {
		return 0
	}
	return c.small.sessions.Load() + c.large.sessions.Load()
}

// RollCall tells the node that the coordinator with the given id uses it. Unless expected is nil, the node then waits
// for those coordinators.
func (c *Client) RollCall(ctx context.Context, id string, expected *Coordinators) (Attendance, error) {
	req := &storagepb.RollCallRequest{Process: c.opts.Process, Id: id}
	if expected != nil {
		req.Expected = coordinatorsMessage(*expected)
	}
	resp, err := c.stub.RollCall(c.namingDisk(ctx), req, c.waits())
	if err != nil {
		return Attendance{}, failedCall(ctx, "roll call at "+c.opts.name(), readStatus(err))
	}
	return Attendance{
		Present: readCoordinators(resp.Present), Complete: resp.Complete,
		Overdue: convert.Each(resp.Overdue, strings.Clone),
	}, nil
}

// RollCall records that a coordinator uses this node, and returns which others do.
func (s *service) RollCall(_ context.Context, req *storagepb.RollCallRequest) (*storagepb.RollCallResponse, error) {
	if req.Id == "" || len(req.Id) > coord.MaxIDBytes || len(req.Expected.GetIds()) > maxExpected {
		return nil, status.Errorf(codes.InvalidArgument, "want an id of 1 to %d bytes, and at most %d expected ids",
			coord.MaxIDBytes, maxExpected)
	}
	roster := s.server.roster
	if req.Expected != nil {
		roster.Expect(readCoordinators(req.Expected))
	}
	// The coordinator's streams may still lead to the node's former process.
	if !roster.attend(req.Process, strings.Clone(req.Id)) {
		return nil, status.Error(codes.Unavailable, "the coordinator has no stream of operations to this process")
	}

	a := roster.Attendance()
	return &storagepb.RollCallResponse{
		Present: coordinatorsMessage(a.Present), Complete: a.Complete, Overdue: a.Overdue,
	}, nil
}

func coordinatorsMessage(c Coordinators) *storagepb.Coordinators {
	return &storagepb.Coordinators{Ids: c.IDs, Count: uint32(c.Count)}
}

func readCoordinators(m *storagepb.Coordinators) Coordinators {
	return Coordinators{IDs: convert.Each(m.GetIds(), strings.Clone), Count: int(m.GetCount())}
}
