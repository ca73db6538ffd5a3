package grpcapi

import (
	"context"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/internal/batch"
)

// maxBatchCurrent limits the total size of the current values that the failed conditional writes of a batch return,
// because the response must not be larger than gRPC clients accept by default.
const maxBatchCurrent = defaultResponse / 2

var errBatchedValue = tooLarge("max_response_bytes")

// BatchWrite waits for the results of all writes.
func (s *service) BatchWrite(
	ctx context.Context, req *coordinatorpb.BatchWriteRequest,
) (*coordinatorpb.BatchWriteResponse, error) {
	operations, err := batch.Write(ctx, s.gate, req)
	if err != nil {
		return nil, err
	}
	resp := &coordinatorpb.BatchWriteResponse{Results: make([]*coordinatorpb.BatchWriteResult, len(req.Items))}
	current := 0
	for i, item := range req.Items {
		o := &operations[i]
		result := new(coordinatorpb.BatchWriteResult)
		result.Status = operationStatus(o.Failure)
		if result.Status == nil {
			result.Response = writeResponse(item.Key, item.IdempotencyKey, &o.Write)
		} else if c := result.Status.Current; c != nil {
			current += len(c.Value)
			if current > maxBatchCurrent {
				c.Value = nil
				c.ValueOmitted = true
			}
		}
		resp.Results[i] = result
	}
	return resp, nil
}

// BatchRead reads keys concurrently, until the values fill the response.
func (s *service) BatchRead(
	ctx context.Context, req *coordinatorpb.BatchReadRequest,
) (*coordinatorpb.BatchReadResponse, error) {
	limit := responseLimit(req.MaxResponseBytes)
	whole := batch.IsWhole(s.gate, req)
	if whole {
		// The versions of many keys take megabytes, which must not lower the limit for the values.
		limit = max(limit, min(int(req.MaxResponseBytes), 2*batch.MaxReadBytes))
	}
	full := &coordinatorpb.BatchReadResult{Status: operationStatus(entry.Explain(batch.ErrFull, ""))}
	room := limit - len(req.Keys)*sizeInBatch(full)
	if room < 0 {
		return nil, tooManyResults(len(req.Keys), limit)
	}

	operations, err := batch.Read(ctx, s.gate, req, limit, limit-responseOverhead, errBatchedValue)
	if err != nil {
		return nil, err
	}
	resp := &coordinatorpb.BatchReadResponse{Results: make([]*coordinatorpb.BatchReadResult, len(req.Keys))}
	for i, key := range req.Keys {
		resp.Results[i] = full
		if i >= len(operations) {
			continue
		}
		o := &operations[i]
		result := new(coordinatorpb.BatchReadResult)
		result.Status = operationStatus(o.Failure)
		if result.Status == nil {
			result.Response = readResponse(key, &o.Read)
		}
		if more := sizeInBatch(result) - sizeInBatch(full); more <= room {
			resp.Results[i] = result
			room -= more
		}
		o.Release()
	}
	if whole && slices.Contains(resp.Results, full) {
		return nil, tooManyResults(len(req.Keys), limit)
	}
	return resp, nil
}

func tooManyResults(keys, limit int) error {
	return check.Invalid("the results of %d keys do not fit into a response of %d bytes; "+
		"read fewer keys, or set max_response_bytes, and raise the client's limit", keys, limit)
}

// sizeInBatch returns how many bytes a result takes in the encoded response.
func sizeInBatch(r *coordinatorpb.BatchReadResult) int {
	return protowire.SizeTag(1) + protowire.SizeBytes(r.SizeVT())
}
