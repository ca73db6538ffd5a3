package grpcapi

import (
	"context"
	"strings"

	"google.golang.org/grpc"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/listing"
)

// detachAbove is the value size in bytes above which a request's strings are copied. The strings share the
// message's memory, so a cached string would keep a large value in memory.
const detachAbove = 512

func (s *service) WriteKeyValue(
	ctx context.Context, req *coordinatorpb.WriteKeyValueRequest,
) (*coordinatorpb.WriteKeyValueResponse, error) {
	if len(req.Value) > detachAbove {
		req.TenantId = strings.Clone(req.TenantId)
		req.Key = strings.Clone(req.Key)
		req.IdempotencyKey = strings.Clone(req.IdempotencyKey)
	}
	return write(ctx, s.gate, &entry.KeyRequest{
		Tenant: req.TenantId, Key: req.Key, Value: req.Value,
		Consistency: req.Consistency, IdempotencyKey: req.IdempotencyKey, Stamp: coord.Stamp(req.StampMs),
		Condition: entry.ConditionOf(req.Condition), Expiry: entry.ExpiryOf(req), Raw: req.Raw, Type: req.Type,
	})
}

func (s *service) DeleteKeyValue(
	ctx context.Context, req *coordinatorpb.DeleteKeyValueRequest,
) (*coordinatorpb.DeleteKeyValueResponse, error) {
	response, err := write(ctx, s.gate, &entry.KeyRequest{
		Tenant: req.TenantId, Key: req.Key, Delete: true, Consistency: req.Consistency,
		IdempotencyKey: req.IdempotencyKey, Stamp: coord.Stamp(req.StampMs),
		Condition: entry.ConditionOf(req.Condition),
	})
	return (*coordinatorpb.DeleteKeyValueResponse)(response), err // Both response types have the same fields.
}

func write(ctx context.Context, gate *entry.Gate, r *entry.KeyRequest) (*coordinatorpb.WriteKeyValueResponse, error) {
	r.Trace = newTrace(ctx)
	result, err := gate.Write(ctx, r)
	sendTrace(ctx, r.Trace)
	if err != nil {
		return nil, err
	}
	return writeResponse(r.Key, r.IdempotencyKey, &result), nil
}

func (s *service) ReadKeyValue(
	ctx context.Context, req *coordinatorpb.ReadKeyValueRequest,
) (*coordinatorpb.ReadKeyValueResponse, error) {
	r := entry.KeyRequest{
		Tenant: req.TenantId, Key: req.Key, Consistency: req.Consistency, Raw: req.Raw, Trace: newTrace(ctx),
	}
	result, err := s.gate.Read(ctx, &r)
	sendTrace(ctx, r.Trace)
	if err != nil {
		return nil, err
	}
	return readResponse(req.Key, &result), nil
}

func writeResponse(key, idempotencyKey string, result *coord.WriteResult) *coordinatorpb.WriteKeyValueResponse {
	if idempotencyKey == "" {
		// A write without an idempotency key gets a random key in its response.
		// No retry can use that key, so it is not stored.
		idempotencyKey = entry.RandomID()
	}
	return &coordinatorpb.WriteKeyValueResponse{
		Success: true, Key: key, IdempotencyKey: idempotencyKey, VectorClock: new(clock).set(result.Clock),
		ReplicaCount: int32(result.Replicas), Consistency: result.Level.String(), IsDuplicate: result.Duplicate,
		Version: result.Change.String(),
	}
}

func readResponse(key string, result *coord.ReadResult) *coordinatorpb.ReadKeyValueResponse {
	return &coordinatorpb.ReadKeyValueResponse{
		Success: true, Key: key, Value: result.Value, Type: entry.TypeName(result.Type),
		VectorClock: new(clock).set(result.Clock),
		UpdatedAt:   result.UpdatedAt.UnixMilli(), Version: result.Change.String(),
		ExpiresAtMs: entry.Milliseconds(result.Expires),
	}
}

// clock is a VectorClock message with inline space for a few entries, which saves allocations for most
// clocks. A clock must not be copied after set.
type clock struct {
	message  coordinatorpb.VectorClock
	entries  [clockEntries]coordinatorpb.VectorClockEntry
	pointers [clockEntries]*coordinatorpb.VectorClockEntry
}

const clockEntries = 2

// set fills the message from c. The result is valid until the next set.
func (m *clock) set(c coord.Clock) *coordinatorpb.VectorClock {
	entries := m.entries[:]
	pointers := m.pointers[:]
	if len(c) > clockEntries {
		entries = make([]coordinatorpb.VectorClockEntry, len(c))
		pointers = make([]*coordinatorpb.VectorClockEntry, len(c))
	}
	for i := range c {
		entries[i].CoordinatorNodeId = c[i].ID
		entries[i].LogicalTimestamp = c[i].Counter
		pointers[i] = &entries[i]
	}
	m.message.Entries = pointers[:len(c)]
	return &m.message
}

// listingRequest is a request of any RPC that lists a range of names.
type listingRequest interface {
	GetTenantId() string
	GetPrefix() string
	GetStart() string
	GetEnd() string
	GetReverse() bool
}

func rangeOf(req listingRequest, token string) listing.Range {
	return listing.Range{
		Tenant: req.GetTenantId(), Prefix: req.GetPrefix(), Start: req.GetStart(),
		End: req.GetEnd(), Reverse: req.GetReverse(), Token: token,
	}
}

func (s *service) ListKeys(
	ctx context.Context, req *coordinatorpb.ListKeysRequest,
) (*coordinatorpb.ListKeysResponse, error) {
	r := keysOf(req)
	page, next, err := s.gate.Listings.Page(ctx, r, req.PageSize)
	if err != nil {
		return nil, err
	}
	response := listResponse(&page, next)
	response.Group, response.PartitionBy = s.routingHints(req.TenantId)
	return response, nil
}

// keysOf returns the keys that a request selects.
func keysOf(req *coordinatorpb.ListKeysRequest) listing.Range {
	r := rangeOf(req, req.PageToken)
	r.Values = req.IncludeValues
	r.Metadata = req.IncludeMetadata
	r.Delimiter = req.Delimiter
	r.After = req.After
	r.Atomic = req.Atomic
	return r
}

func listResponse(page *coord.KeysPage, next string) *coordinatorpb.ListKeysResponse {
	return &coordinatorpb.ListKeysResponse{
		Keys: page.Keys, Values: valuesOf(page), NextPageToken: next, Ordered: page.Ordered,
		Prefixes: page.Prefixes, Metadata: metadataOf(page),
	}
}

func (s *service) ScanKeys(
	req *coordinatorpb.ScanKeysRequest, stream grpc.ServerStreamingServer[coordinatorpb.ScanKeysResponse],
) error {
	r := listing.ScanRequest{Range: rangeOf(req, req.ResumeToken), Raw: req.Raw, AnyOrder: req.AnyOrder}
	r.Values = req.IncludeValues
	r.Metadata = req.IncludeMetadata
	r.Delimiter = req.Delimiter
	r.After = req.After
	return s.gate.Listings.Scan(stream.Context(), r, func(page coord.KeysPage, next string) error {
		return stream.Send(&coordinatorpb.ScanKeysResponse{
			Keys: page.Keys, Values: valuesOf(&page), ResumeToken: next, Ordered: page.Ordered,
			Prefixes: page.Prefixes, Metadata: metadataOf(&page),
		})
	})
}

func metadataOf(page *coord.KeysPage) []*coordinatorpb.KeyMetadata {
	messages := newMessages[coordinatorpb.KeyMetadata](len(page.Metadata))
	for i, m := range page.Metadata {
		*messages[i] = coordinatorpb.KeyMetadata{
			Version: m.Change.String(), Size: int64(m.Size), ExpiresAtMs: entry.Milliseconds(m.Expires),
			UpdatedAt: entry.Milliseconds(m.Change.Timestamp),
		}
	}
	return messages
}

func valuesOf(page *coord.KeysPage) []*coordinatorpb.ScannedValue {
	messages := newMessages[coordinatorpb.ScannedValue](len(page.Values))
	for i, v := range page.Values {
		*messages[i] = coordinatorpb.ScannedValue{
			Index: uint32(v.Index), Value: v.Value, Type: entry.TypeName(page.Types[v.Index]),
			ExpiresAtMs: entry.Milliseconds(v.Expires),
		}
	}
	return messages
}

// newMessages returns n empty messages that share one allocation.
func newMessages[T any](n int) []*T {
	messages := make([]T, n)
	pointers := make([]*T, n)
	for i := range messages {
		pointers[i] = &messages[i]
	}
	return pointers
}
