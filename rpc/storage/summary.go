package storage

import (
	"context"
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
)

// summaryCaller is the coord.Caller of a request for the summary of a node's catalog. The request travels on the
// stream of operations. So it shares a message with those, or else replaces the ping of an idle node.
type summaryCaller struct {
	summary coord.CatalogSummary
	done    chan struct{}
}

// Done wakes the goroutine that waits for the summary.
func (s *summaryCaller) Done(*coord.Call) { close(s.done) }

// askForSummary sends a coord.CatalogSummaryRequest. Its message is a read without a key.
func (c *Client) askForSummary(ctx context.Context) (coord.CatalogSummary, error) {
	l := c.small
	caller := &summaryCaller{done: make(chan struct{})}
	call := &coord.Call{Kind: coord.CallHead, Caller: caller}
	call.Deadline, _ = ctx.Deadline()
	l.do(call)
	select {
	case <-caller.done:
	case <-ctx.Done():
		return coord.CatalogSummary{}, inDoubt("%v", ctx.Err())
	}
	if call.Err == nil {
		l.pings.Reset(pingInterval) // The response has brought the node's clock.
	}
	return caller.summary, call.Err
}

// summarize responds to a request for the summary of the catalog.
func (t *task) summarize(ctx context.Context, replica coord.Replica) {
	resp, err := coord.Ask(ctx, replica, coord.Header{}, coord.CatalogSummaryRequest{})
	t.summary = summaryMessage(resp)
	t.call.Finish(err)
}

func summaryMessage(s coord.CatalogSummary) *storagepb.CatalogResponse {
	return &storagepb.CatalogResponse{Uuid: s.UUID, Stamp: topologyIDMessage(s.TopologyID), Checksum: s.Checksum}
}

func readSummary(m *storagepb.CatalogResponse) coord.CatalogSummary {
	return coord.CatalogSummary{
		UUID: strings.Clone(m.GetUuid()), TopologyID: readTopologyID(m.GetStamp()), Checksum: m.GetChecksum(),
	}
}
