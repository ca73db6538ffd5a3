// Package fakenode serves the requests to the models of storage nodes in tests of single keys.
package fakenode

import (
	"context"

	"github.com/pairdb/coordinator/coord"
)

// Empty responds to requests as a node that holds nothing.
type Empty struct{ ID string }

// Ask implements coord.Asker. The requests of watches, backups and erasure fail.
func (e Empty) Ask(_ context.Context, _ coord.Header, req coord.NodeRequest) (any, error) {
	switch req := req.(type) {
	case coord.DescribeRequest:
		return coord.NodeDescription{ID: e.ID, UUID: e.ID, Generation: 1, Supports: coord.SupportedVersions()}, nil
	case coord.SizesRequest:
		return make([]coord.Usage, len(req.Keyspaces)), nil
	case coord.ChecksumRequest:
		return make([]coord.SpanChecksums, len(req.Spans)), nil
	case coord.PruneRequest:
		return nil, coord.ErrIndexIncomplete
	case coord.CatalogRequest:
		return coord.CatalogResponse{}, nil
	case coord.CatalogSummaryRequest:
		return coord.CatalogSummary{}, nil
	case coord.PromisesRequest:
		return coord.OpenPromises{}, nil
	case coord.ForgetRequest:
		return coord.ForgetResponse{}, nil
	case coord.JournalRequest:
		return []coord.JournalEntry{}, nil
	case coord.LowWaterMarksRequest:
		return []coord.LowWaterMark{}, nil
	case coord.Request[coord.ScanPage]:
		return coord.ScanPage{}, nil
	case coord.Request[coord.Done]:
		return coord.Done{}, nil
	case coord.Request[uint64]:
		return uint64(1), nil
	case coord.Request[bool]:
		return false, nil
	}
	return nil, coord.ErrReplicaUnavailable
}
