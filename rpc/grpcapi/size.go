package grpcapi

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/internal/batch"
	"github.com/pairdb/coordinator/rpc/internal/steps"
)

// maxPipelineMessage limits the operations in a PipelineRequest.
const maxPipelineMessage = 4096

const (
	// defaultResponse is the size of the largest message that gRPC clients accept
	// unless they are configured otherwise.
	defaultResponse = 4 << 20
	// responseOverhead is how many bytes of a response's size limit are set aside for everything except one value.
	responseOverhead = 256 << 10
)

// responseLimit returns the size limit of a response in bytes: the limit that the client asked for, clamped
// between gRPC's default and the largest batch.
func responseLimit(asked int32) int {
	return min(max(int(asked), defaultResponse), batch.MaxReadBytes+responseOverhead)
}

// tooLarge returns the error for a value that does not fit into a response. The message advises
// setting the given request field.
func tooLarge(field string) error {
	return check.Invalid("the value does not fit into a response of the size that gRPC clients accept by default; "+
		"set %s, and raise "+
		"the client's limit (grpc.MaxCallRecvMsgSize in Go, grpc.max_receive_message_length in other languages)", field)
}

// checkOf returns a check that counts the elements of a message before decoding, or nil if the type needs no check.
// Empty elements take a hundred times more memory when decoded.
func checkOf(message any) func([]byte) error {
	switch message.(type) {
	case *coordinatorpb.PipelineRequest:
		return atMost(maxPipelineMessage, "operations", 1)
	case *coordinatorpb.BatchWriteRequest:
		return atMost(entry.MaxBatchItems, "items", 3)
	case *coordinatorpb.BatchReadRequest:
		return atMost(batch.MaxReads, "items", 3)
	case *coordinatorpb.TransactRequest:
		return atMostElements(3 * steps.MaxElements)
	case *coordinatorpb.QueryKeysRequest:
		return limitsQuery(16)
	case *coordinatorpb.ChangeWhereRequest:
		return limitsQuery(8)
	case *coordinatorpb.WatchTenantsRequest:
		return atMost(entry.MaxResumeTokens, "resume tokens", 4)
	case *coordinatorpb.ImportVersionsRequest:
		return atMost(entry.MaxBatchItems, "versions", 2)
	case *coordinatorpb.UndoChangesRequest:
		return atMost(coord.MaxTransactionKeys, "changes", 3)
	}
	return nil
}

// atMostElements is atMost for the comparisons and steps of a TransactRequest.
func atMostElements(most int) func([]byte) error {
	return atMost(most, "comparisons and steps", 2, 3, 4)
}

// limitsQuery is atMost for the order and the candidates of a query, whose field "keys" has a given number.
func limitsQuery(keys protowire.Number) func([]byte) error {
	order := atMost(coord.MaxIndexFields, "fields in order_by", 4)
	names := atMost(coord.MaxCandidates, "keys", 1)
	return func(raw []byte) error { return cmp.Or(order(raw), names(mergedField(raw, keys))) }
}

// mergedField returns the encoding of a nested message. The decoder merges the repetitions of its field.
func mergedField(raw []byte, field protowire.Number) (merged []byte) {
	for len(raw) > 0 {
		number, kind, size := protowire.ConsumeField(raw)
		if size < 0 {
			break
		}
		if number == field && kind == protowire.BytesType {
			_, _, tag := protowire.ConsumeTag(raw)
			part, _ := protowire.ConsumeBytes(raw[tag:])
			merged = append(merged, part...)
		}
		raw = raw[size:]
	}
	return merged
}

// atMost returns a check that the given repeated fields together have at most the given number of elements.
// A malformed message passes, because the decoder rejects the message anyway.
func atMost(most int, what string, fields ...protowire.Number) func([]byte) error {
	return func(raw []byte) error {
		count := 0
		for len(raw) > 0 {
			number, _, size := protowire.ConsumeField(raw)
			if size < 0 {
				return nil
			}
			raw = raw[size:]
			if slices.Contains(fields, number) {
				count++
			}
		}
		if count > most {
			return fmt.Errorf("message holds %d %s, want at most %d", count, what, most)
		}
		return nil
	}
}
