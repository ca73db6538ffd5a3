package remote

import (
	"context"
	"fmt"
	"io"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/ops/internal/human"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// errCutOff means that an export stream ended before the final message.
var errCutOff = status.Error(codes.Unavailable, "the coordinator ended the export early")

// Export calls receive for each message of an export. To resume a broken stream, Export modifies req.
func (c *Conn) Export(
	ctx context.Context, req *pb.ExportVersionsRequest, receive func(*pb.ExportVersionsResponse) error,
) error {
	req.MaxResponseBytes = MaxMessageBytes
	return c.Resume(ctx, Transient, func() (bool, error) { return c.exportOnce(ctx, req, receive) })
}

// exportOnce reads one export stream until the stream ends or breaks.
func (c *Conn) exportOnce(
	ctx context.Context, req *pb.ExportVersionsRequest, receive func(*pb.ExportVersionsResponse) error,
) (progressed bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := c.ExportVersions(ctx, req)
	if err != nil {
		return false, err
	}
	for {
		m, err := stream.Recv()
		if err == io.EOF {
			return progressed, errCutOff
		}
		if err != nil {
			return progressed, err
		}
		progressed = true
		if err := receive(m); err != nil {
			return progressed, err
		}
		req.Verdicts = append(req.Verdicts, m.GetVerdicts()...)
		req.ResumeToken = m.GetResumeToken()
		if req.ResumeToken == "" {
			return progressed, nil
		}
	}
}

// DataLoss is the warning about a backup or dump that was read without a quorum.
const DataLoss = "read without a quorum (-accept-data-loss): keys may be missing or outdated, " +
	"and deleted keys may be back"

// MissingNodes are the sorted ids of the storage nodes that an export could not read completely.
type MissingNodes []string

// Add adds the nodes that an export message reports as missing.
func (n *MissingNodes) Add(m *pb.ExportVersionsResponse) {
	*n = append(*n, m.GetMissingNodes()...)
	slices.Sort(*n)
	*n = slices.Compact(*n)
}

// Warning returns the warning that data was read without a quorum, followed by the ids of the nodes not read.
func (n MissingNodes) Warning() string {
	if len(n) == 0 {
		return DataLoss
	}
	return DataLoss + "; " + human.Enumerate("and", n...) + " could not be read, or only in part"
}

// SuggestDataLoss adds a hint about -accept-data-loss to an error that reports a missing quorum.
func SuggestDataLoss(err error) error {
	if Reason(err) != "QUORUM_NOT_REACHED" {
		return err
	}
	return fmt.Errorf("%w; if these nodes are lost, -accept-data-loss reads what is left", err)
}
