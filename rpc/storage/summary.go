package storage

import (
	"context"
	"fmt"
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

// CatalogSummary implements coord.NodeMaintainer. Its message is a read without a key.
func (c *Client) CatalogSummary(ctx context.Context) (coord.CatalogSummary, error) {
	l := c.small
	caller := &summaryCaller{done: make(chan struct{})}
	call := &coord.Call{Kind: coord.CallHead, Caller: caller}
	call.Deadline, _ = ctx.Deadline()
	l.do(call)
	select {
	case <-caller.done:
	case <-ctx.Done():
		return coord.CatalogSummary{}, fmt.Errorf("%w: catalog of %s: %w",
			coord.ErrReplicaUnavailable, l.opts.name(), ctx.Err())
	}
	if call.Err == nil {
		l.pings.Reset(pingInterval) // The response has brought the node's clock.
	}
	return caller.summary, call.Err
}

// summarize responds to a request for the summary of the catalog.
func (t *task) summarize(ctx context.Context, replica coord.Replica) {
	resp, err := replica.CatalogSummary(ctx)
	t.summary = &storagepb.CatalogResponse{Uuid: resp.UUID, Stamp: stampMessage(resp.Stamp), Checksum: resp.Checksum}
	t.call.Finish(err)
}

func readSummary(m *storagepb.CatalogResponse) coord.CatalogSummary {
	return coord.CatalogSummary{
		UUID: strings.Clone(m.GetUuid()), Stamp: readStamp(m.GetStamp()), Checksum: m.GetChecksum(),
	}
}
