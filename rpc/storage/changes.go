package storage

import (
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
)

func changesRequestMessage(h coord.Header, req coord.ChangesRequest) *storagepb.ChangesRequest {
	return &storagepb.ChangesRequest{
		Generation: h.Generation, Keyspace: req.Keyspace, After: req.After, Limit: uint32(req.Limit),
		Prefixes: req.Filter, WaitMs: uint32(req.Wait.Milliseconds()), Now: req.Now,
	}
}

func readChangesRequest(m *storagepb.ChangesRequest) coord.NodeRequest {
	return coord.ChangesRequest{
		Keyspace: m.Keyspace, After: m.After, Limit: int(m.Limit),
		Filter: m.Prefixes, Wait: time.Duration(m.WaitMs) * time.Millisecond, Now: m.Now,
	}
}

func changesMessage(_ coord.ChangesRequest, page coord.ChangesPage) *storagepb.ChangesResponse {
	resp := &storagepb.ChangesResponse{
		Next: page.Next, More: page.More, Epoch: page.Epoch, Changes: make([]*storagepb.KeyChange, len(page.Changes)),
	}
	for i, c := range page.Changes {
		resp.Changes[i] = &storagepb.KeyChange{
			Key: c.Key, Timestamp: c.Version.Timestamp, WriterId: c.Version.Writer.ID,
			WriterIncarnation: c.Version.Writer.Incarnation, At: c.At,
		}
	}
	return resp
}

func readChanges(_ coord.ChangesRequest, resp *storagepb.ChangesResponse) (coord.ChangesPage, error) {
	page := coord.ChangesPage{
		Next: resp.Next, More: resp.More, Epoch: resp.Epoch, Changes: make([]coord.KeyChange, len(resp.Changes)),
	}
	for i, m := range resp.Changes {
		// A change may be kept for long, and must not hold on to a message with the pages of other keyspaces.
		writer := coord.Writer{ID: strings.Clone(m.WriterId), Incarnation: m.WriterIncarnation}
		page.Changes[i] = coord.KeyChange{
			Key: strings.Clone(m.Key), Version: coord.Ballot{Timestamp: m.Timestamp, Writer: writer}, At: m.At,
		}
	}
	return page, nil
}
