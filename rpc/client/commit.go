package client

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// TransactRequest is a transaction: if all comparisons hold, Then runs, and otherwise Otherwise. It names
// at most 1,000 keys, whose values have at most 32 MiB, and stores at most 8 MiB.
type TransactRequest struct {
	Compare         []Comparison
	Then, Otherwise []Step
	Tenant          string // empty: Options.Tenant
	// IdempotencyKey is the same as in WriteRequest, except that it belongs to the whole tenant.
	IdempotencyKey string
}

// Comparison tests a key as it is before all steps. IfAbsent, IfPresent, IfVersion and IfValue return one.
type Comparison struct{ message *coordinatorpb.Comparison }

// IfAbsent holds if the key has no value.
func IfAbsent(key string) Comparison {
	return Comparison{&coordinatorpb.Comparison{Key: key, Test: &coordinatorpb.Comparison_Absent{Absent: true}}}
}

// IfPresent holds if the key has a value.
func IfPresent(key string) Comparison {
	return Comparison{&coordinatorpb.Comparison{Key: key, Test: &coordinatorpb.Comparison_Present{Present: true}}}
}

// IfVersion holds if the key has a value with a version that a read or write has returned.
func IfVersion(key, version string) Comparison {
	return Comparison{&coordinatorpb.Comparison{Key: key, Test: &coordinatorpb.Comparison_Version{Version: version}}}
}

// IfValue holds if the key has this value.
func IfValue(key string, value []byte) Comparison {
	return Comparison{&coordinatorpb.Comparison{Key: key, Test: &coordinatorpb.Comparison_Value{Value: value}}}
}

// StepKind is what a Step does.
type StepKind int32

// The kinds of steps.
const (
	StepWrite     = StepKind(coordinatorpb.Step_KIND_WRITE)
	StepDelete    = StepKind(coordinatorpb.Step_KIND_DELETE)
	StepRead      = StepKind(coordinatorpb.Step_KIND_READ)
	StepIncrement = StepKind(coordinatorpb.Step_KIND_INCREMENT)
)

// Step is a part of a transaction. It sees the changes of the steps before it. Its fields are the same
// as in WriteRequest and IncrementRequest.
type Step struct {
	Kind StepKind
	Key  string
	TTL  time.Duration // of a write or increment

	// Of a write.
	Value     []byte
	KeepTTL   bool
	ExpiresAt time.Time

	// Of an increment.
	Delta    int64
	Min, Max *int64
	Initial  int64
}

// TransactResult is the response to a transaction.
type TransactResult struct {
	Matched   bool         // all comparisons held
	Results   []StepResult // one for each step that has run
	Duplicate bool         // as in WriteResult
}

// StepResult is what a read has found. After an increment, Value is the new number as text.
type StepResult struct {
	Absent    bool
	Value     []byte
	Omitted   bool      // the response is full: 4 MiB, or 64 KiB of values with an idempotency key
	Version   string    // empty if an earlier step has changed the key
	ExpiresAt time.Time // zero: never
	Type      string    // as in ReadResult
}

// Commit runs a transaction. Either all its steps take effect, at one moment, or none. If the outcome is
// in doubt, Commit tries again only with an idempotency key.
func (c *Client) Commit(ctx context.Context, req TransactRequest) (TransactResult, error) {
	rpc := commitCall{request: &coordinatorpb.TransactRequest{TenantId: either(req.Tenant, c.opts.Tenant), IdempotencyKey: req.IdempotencyKey}}
	kind := coordinatorpb.PipelineOperation_KIND_READ
	if slices.ContainsFunc(slices.Concat(req.Then, req.Otherwise), func(s Step) bool { return s.Kind != StepRead }) {
		kind = coordinatorpb.PipelineOperation_KIND_UNSPECIFIED
		if c.opts.IdempotentWrites && req.IdempotencyKey == "" {
			rpc.request.IdempotencyKey = newIdempotencyKey()
		}
	}
	key, failed := req.fill(rpc.request)
	if failed != nil {
		return TransactResult{}, failed
	}
	call := c.take(kind, rpc.request.TenantId, key, "")
	call.unary, call.idempotencyKey = &rpc, rpc.request.IdempotencyKey
	failed = c.do(ctx, call)
	c.release(call)
	if failed != nil {
		return TransactResult{}, failed
	}
	result, ran := TransactResult{Matched: rpc.response.Matched, Duplicate: rpc.response.IsDuplicate}, req.Otherwise
	if result.Matched {
		ran = req.Then
	}
	for _, r := range rpc.response.Results {
		result.Results = append(result.Results, StepResult{r.Absent, r.Value, r.ValueOmitted, r.Version, expiry(r.ExpiresAtMs), r.Type})
	}
	for _, cache := range *c.caches.Load() {
		for _, s := range ran {
			if cache.opts.Tenant == rpc.request.TenantId && s.Kind != StepRead {
				cache.wrote(s.Key, "")
			}
		}
	}
	return result, nil
}

// fill adds the comparisons and steps to a message, and returns one of their keys.
func (r *TransactRequest) fill(m *coordinatorpb.TransactRequest) (key string, failed *Error) {
	for i, c := range r.Compare {
		if c.message == nil {
			return "", invalid(true, fmt.Sprintf("Compare[%d] is empty, want a result of IfAbsent, IfPresent, IfVersion or IfValue", i))
		}
		m.Compare, key = append(m.Compare, c.message), c.message.Key
	}
	messages := func(name string, steps []Step) (all []*coordinatorpb.Step) {
		for i, s := range steps {
			step := &coordinatorpb.Step{
				Kind: coordinatorpb.Step_Kind(s.Kind), Key: s.Key, Value: s.Value, TtlSeconds: seconds(s.TTL), KeepTtl: s.KeepTTL,
				Delta: s.Delta, Min: s.Min, Max: s.Max, Initial: s.Initial,
			}
			if !s.ExpiresAt.IsZero() {
				step.ExpiresAtMs = s.ExpiresAt.UnixMilli()
			}
			if s.TTL < 0 || !s.ExpiresAt.IsZero() && step.ExpiresAtMs <= 0 { // either might turn into never
				failed = invalid(true, fmt.Sprintf("%s[%d] has a negative TTL, or expires before 1970", name, i))
			}
			all, key = append(all, step), s.Key
		}
		return all
	}
	m.Then, m.Otherwise = messages("Then", r.Then), messages("Otherwise", r.Otherwise)
	if size := m.SizeVT(); size > coord.MaxValueBytes { // gRPC would fail without an outcome
		return "", invalid(true, fmt.Sprintf("the transaction is too large: it has %d bytes, want at most %d, and values of at most %d", size, coord.MaxValueBytes, coord.MaxChangedBytes))
	}
	return key, failed
}

// commitCall is the RPC of a transaction.
type commitCall struct {
	request  *coordinatorpb.TransactRequest
	response *coordinatorpb.TransactResponse
}

func (r *commitCall) send(ctx context.Context, stub coordinatorpb.CoordinatorServiceClient, _ *call, options []grpc.CallOption) (err error) {
	r.response, err = stub.Transact(ctx, r.request, options...)
	return err
}
