package client

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/internal/codec"
	"github.com/pairdb/coordinator/rpc/internal/stream"
)

// TransactRequest is a transaction: Then runs if all comparisons hold, and Otherwise runs if not.
// A transaction names at most 2,500 keys, whose values have at most 32 MiB, and stores at most 8 MiB.
type TransactRequest struct {
	Compare         []Comparison
	Then, Otherwise []Step
	Tenant          string // Tenant defaults to Options.Tenant.
	// IdempotencyKey works as in WriteRequest, but must be unique in the whole tenant, not only for one key.
	IdempotencyKey string
}

// Comparison tests a key, a range or a lease before a transaction's steps run. The functions named If... create one.
type Comparison struct {
	message *coordinatorpb.Comparison
	refusal *Error // refusal says why the comparison's range is invalid, or is nil.
}

// IfAbsent holds if the key has no value.
func IfAbsent(key string) Comparison {
	test := &coordinatorpb.Comparison_Absent{Absent: true}
	return Comparison{message: &coordinatorpb.Comparison{Key: key, Test: test}}
}

// IfPresent holds if the key has a value.
func IfPresent(key string) Comparison {
	test := &coordinatorpb.Comparison_Present{Present: true}
	return Comparison{message: &coordinatorpb.Comparison{Key: key, Test: test}}
}

// IfVersion holds if the key has a value with a version that a read or write has returned.
func IfVersion(key, version string) Comparison {
	test := &coordinatorpb.Comparison_Version{Version: version}
	return Comparison{message: &coordinatorpb.Comparison{Key: key, Test: test}}
}

// IfValue holds if the key has this value.
func IfValue(key string, value []byte) Comparison {
	test := &coordinatorpb.Comparison_Value{Value: value}
	return Comparison{message: &coordinatorpb.Comparison{Key: key, Test: test}}
}

// IfLease holds if the lease still has this fencing token: the lease was neither released nor given to another holder.
func IfLease(name string, token int64) Comparison {
	return Comparison{message: &coordinatorpb.Comparison{Lease: name, FencingToken: token}}
}

// StepKind says what one operation of a transaction (a Step) does.
type StepKind int32

// An operation of a transaction has one of the following kinds.
const (
	StepWrite     = StepKind(coordinatorpb.Step_KIND_WRITE)
	StepDelete    = StepKind(coordinatorpb.Step_KIND_DELETE)
	StepRead      = StepKind(coordinatorpb.Step_KIND_READ)
	StepIncrement = StepKind(coordinatorpb.Step_KIND_INCREMENT)
	StepPatch     = StepKind(coordinatorpb.Step_KIND_PATCH)

	StepReadRange   = StepKind(coordinatorpb.Step_KIND_READ_RANGE)
	StepDeleteRange = StepKind(coordinatorpb.Step_KIND_DELETE_RANGE)
)

// Step is one operation of a transaction. A step sees the changes of earlier steps. The fields have the same
// meaning as in WriteRequest, IncrementRequest and PatchRequest.
type Step struct {
	Kind StepKind
	Key  string
	TTL  Optional[time.Duration] // TTL applies to StepWrite and StepIncrement.

	// Value, KeepTTL and ExpiresAt apply to StepWrite.
	Value     []byte
	KeepTTL   bool
	ExpiresAt time.Time

	// Delta, Min, Max and Initial apply to StepIncrement.
	Delta    int64
	Min, Max *int64
	Initial  int64

	// The fields from Where to Returning apply to StepPatch.
	Where            Where
	Set, Add, Append map[string]any
	Remove           []string
	InitialObject    any    // InitialObject is PatchRequest.Initial.
	Returning        bool   // Returning asks for the new document, in StepResult.Value.
	encodedPatch     string // encodedPatch replaces the conditions and edits in a step of a Tx.

	// Range replaces Key in StepReadRange, and in StepDeleteRange, which needs a Prefix, a Start or an End.
	Range  Range
	Values bool // Values asks StepReadRange for the values.
}

func (s Step) writes() bool { return s.Kind != StepRead && s.Kind != StepReadRange }

// mayReturnMuch reports whether the step reads values, or may list more keys than a page on the shared stream has.
// The stream never omits the response of a transaction, so a large one would delay the other calls.
func (s Step) mayReturnMuch() bool {
	if s.Kind == StepReadRange {
		return s.Values || s.Range.Limit == nil || s.Range.limit() > stream.PageKeys
	}
	return s.Kind == StepRead || s.Returning
}

// TransactResult is the response to a transaction.
type TransactResult struct {
	Matched   bool         // Matched is set if all comparisons held.
	Results   []StepResult // Results has one entry for each operation (Step) that ran.
	Duplicate bool         // Duplicate is set if an earlier request with the same idempotency key produced this result.

	failedComparison *int32 // failedComparison is the index of the first that did not hold.
}

// StepResult is the value that a read in a transaction found. After an increment, Value is the new number as text.
// A transaction fails with ErrInvalidRequest instead of omitting a value that it deletes or overwrites.
type StepResult struct {
	Absent bool
	Value  []byte
	// Omitted means that Value exceeded the response's limit: 4 MiB, or 64 KiB if the result is a Duplicate.
	Omitted   bool
	Version   string    // Version is empty if the transaction changed the key or the range before this read.
	ExpiresAt time.Time // ExpiresAt is zero if the value never expires.
	Type      string    // Type is empty for a string, or else hash, set, zset or list.

	Sums map[string]json.Number // Sums has the new number in each field of the Add of a StepPatch.

	Entries []Entry // Entries is what StepReadRange has found, in the range's order.
	Deleted int     // Deleted counts the keys of StepDeleteRange.
	LastKey string  // LastKey is the last key that was read or deleted. The next higher key is LastKey + "\x01".
}

func (s Step) result(m *coordinatorpb.StepResult) StepResult {
	// The fields of a response share one buffer, which an append to a value must not overwrite.
	value := slices.Clip(m.Value)
	entries := slices.Grow([]Entry(nil), len(m.Entries))
	for _, e := range m.Entries {
		if s.Values && !e.ValueOmitted && e.Value == nil {
			e.Value = []byte{}
		}
		entries = append(entries, Entry{
			Key: e.Key, Value: slices.Clip(e.Value), Omitted: e.ValueOmitted,
			Version: e.Version, ExpiresAt: timeOf(e.ExpiresAtMs), Type: e.Type,
		})
	}
	return StepResult{
		Absent: m.Absent, Value: value, Omitted: m.ValueOmitted, Version: m.Version, ExpiresAt: timeOf(m.ExpiresAtMs),
		Type: m.Type, Sums: valuesOf[json.Number](m.Sums), Entries: entries, Deleted: int(m.Deleted),
		LastKey: m.LastKey,
	}
}

// Commit runs a transaction atomically: either all steps take effect at one moment, or no step does.
// If the outcome is in doubt, Commit retries only if the request has an idempotency key.
// Like a write, a transaction that was sent may still take effect after ctx has ended.
func (c *Client) Commit(ctx context.Context, req TransactRequest) (TransactResult, error) {
	rpc := commitCall{
		request: &coordinatorpb.TransactRequest{
			TenantId: cmp.Or(req.Tenant, c.opts.Tenant), IdempotencyKey: req.IdempotencyKey,
		},
	}
	kind := coordinatorpb.PipelineOperation_KIND_READ
	if req.hasStep(Step.writes) {
		kind = coordinatorpb.PipelineOperation_KIND_UNSPECIFIED
	}
	key, failed := req.fill(rpc.request)
	if failed != nil {
		return TransactResult{}, failed
	}
	rpc.keys = req.firstKeys()
	call := c.take(kind, rpc.request.TenantId, key, "")
	call.unary = &rpc
	rpc.encoded = req.encodeShort(rpc.request)
	if rpc.encoded != nil {
		call.short = &rpc
	}
	call.idempotencyKey = rpc.request.IdempotencyKey
	failed = c.do(ctx, call)
	c.release(call)
	if failed != nil && failed.Reason == "CONDITION_NOT_MET" && req.hasStep(Step.patches) {
		explained := *failed
		explained.kind = ErrPatchConditionNotMet
		failed = &explained
	}
	if failed != nil {
		return TransactResult{}, failed
	}
	result := TransactResult{Matched: rpc.response.Matched, Duplicate: rpc.response.IsDuplicate}
	result.failedComparison = rpc.response.FailedComparison
	ran := req.Otherwise
	if result.Matched {
		ran = req.Then
	}
	for i, r := range rpc.response.Results[:min(len(rpc.response.Results), len(ran))] {
		result.Results = append(result.Results, ran[i].result(r))
	}
	for _, cache := range *c.caches.Load() {
		for _, s := range ran {
			switch {
			case cache.opts.Tenant != rpc.request.TenantId:
			case s.Kind == StepDeleteRange:
				cache.changedRange(s.Range)
			case s.writes():
				cache.wrote(s.Key, "")
			}
		}
	}
	return result, nil
}

// commitStep runs one step as a transaction. Its errors name no step.
func (c *Client) commitStep(ctx context.Context, tenant, idempotencyKey string, s Step) (StepResult, error) {
	result, err := c.Commit(ctx, TransactRequest{Tenant: tenant, IdempotencyKey: idempotencyKey, Then: []Step{s}})
	if failed, ok := errors.AsType[*Error](err); ok {
		failed.Step = nil
		failed.Message = strings.TrimPrefix(strings.TrimPrefix(failed.Message, "step 0: "), "then[0]: ")
		return StepResult{}, failed
	}
	if len(result.Results) != 1 {
		return StepResult{}, lost(true, true, fmt.Sprintf("the response has %d results, want 1", len(result.Results)))
	}
	return result.Results[0], nil
}

// hasStep reports whether a step of either branch passes a test.
func (r *TransactRequest) hasStep(test func(Step) bool) bool {
	return slices.ContainsFunc(r.Then, test) || slices.ContainsFunc(r.Otherwise, test)
}

// encodeShort returns the comparisons and steps of m, which fill has made, as the shared stream carries them.
// The result is nil if the transaction needs an RPC of its own.
func (r *TransactRequest) encodeShort(m *coordinatorpb.TransactRequest) []byte {
	elements := len(r.Compare) + len(r.Then) + len(r.Otherwise)
	if elements > stream.TransactionElements || r.hasStep(Step.mayReturnMuch) {
		return nil
	}
	content := coordinatorpb.TransactRequest{Compare: m.Compare, Then: m.Then, Otherwise: m.Otherwise}
	if content.SizeVT() > stream.TransactionBytes {
		return nil
	}
	encoded, _ := content.MarshalVT() // The RPC reports a request that cannot be encoded.
	return encoded
}

// fill adds the transaction's comparisons and operations to m, and returns any one key of the transaction.
func (r *TransactRequest) fill(m *coordinatorpb.TransactRequest) (key string, failed *Error) {
	for i, c := range r.Compare {
		if c.message == nil {
			return "", invalid(true,
				fmt.Sprintf("Compare[%d] is empty, want a result of IfAbsent, IfEmpty, IfLease or the like", i))
		}
		if c.refusal != nil {
			return "", c.refusal.within("Compare", i)
		}
		m.Compare = append(m.Compare, c.message)
		key = c.message.Key
	}
	messages := func(name string, steps []Step) (all []*coordinatorpb.Step) {
		for i, s := range steps {
			ttl, badTTL := lifetimeOf(s.TTL)
			if refusal := cmp.Or(badTTL, s.Range.check(s.Kind == StepDeleteRange)); refusal != nil {
				failed = refusal.within(name, i)
			}
			step := &coordinatorpb.Step{
				Kind: coordinatorpb.Step_Kind(s.Kind), Key: s.Key, Value: s.Value,
				TtlSeconds: seconds(ttl), KeepTtl: s.KeepTTL,
				Delta: s.Delta, Min: s.Min, Max: s.Max, Initial: s.Initial, IncludeValues: s.Values,
				Returning: s.Returning,
			}
			if s.Kind == StepReadRange || s.Kind == StepDeleteRange || s.Range != (Range{}) {
				step.Range = s.Range.message()
			}
			if !s.ExpiresAt.IsZero() {
				step.ExpiresAtMs = s.ExpiresAt.UnixMilli()
			}
			if !s.ExpiresAt.IsZero() && step.ExpiresAtMs <= 0 {
				// The coordinator could mistake an expiry up to 1970 for "never expires".
				failed = invalid(true, fmt.Sprintf("%s[%d] expires before 1970", name, i))
			}
			patch, malformed := s.encodePatch()
			step.Patch = patch
			failed = cmp.Or(failed, malformed)
			all = append(all, step)
			key = s.Key
		}
		return all
	}
	m.Then = messages("Then", r.Then)
	m.Otherwise = messages("Otherwise", r.Otherwise)
	if size := m.SizeVT(); size > coord.MaxValueBytes { // gRPC would reject the message and leave the outcome in doubt.
		return "", invalid(true,
			fmt.Sprintf("the transaction is too large: it has %d bytes, want at most %d, and values of at most %d",
				size, coord.MaxValueBytes, coord.MaxChangedBytes))
	}
	return key, failed
}

// within returns the refusal of a transaction, given that of an element of one of its lists.
func (e *Error) within(list string, index int) *Error {
	return invalid(true, fmt.Sprintf("%s[%d]: %s", list, index, e.Message))
}

// firstKeys returns up to maxFollowedOfCall distinct keys of a valid transaction.
func (r *TransactRequest) firstKeys() (keys []string) {
	add := func(key string) {
		if key != "" && len(keys) < maxFollowedOfCall && !slices.Contains(keys, key) {
			keys = append(keys, key)
		}
	}
	for _, c := range r.Compare {
		add(c.message.Key)
	}
	for _, steps := range [...][]Step{r.Then, r.Otherwise} {
		for i := range steps {
			add(steps[i].Key)
		}
	}
	return keys
}

// commitCall is the request and the response of a transaction.
type commitCall struct {
	request  *coordinatorpb.TransactRequest
	encoded  []byte // encoded is the result of encodeShort.
	response *coordinatorpb.TransactResponse
	keys     []string
}

func (r *commitCall) send(
	ctx context.Context, stub coordinatorpb.CoordinatorServiceClient, c *call, options []grpc.CallOption,
) (err error) {
	r.request.IdempotencyKey = c.idempotencyKey
	r.request.StampMs = c.stampMs
	r.response, err = stub.Transact(ctx, r.request, options...)
	c.advice = advice{follow: r.response.GetFollow(), timed: err == nil, timeMs: r.response.GetTimeMs()}
	return err
}

func (r *commitCall) receiptTag() string {
	for _, step := range slices.Concat(r.request.Then, r.request.Otherwise) {
		if tag := receiptTag(step.Key, step.Range.GetPrefix(), step.Range.GetStart()); tag != "" {
			return tag
		}
	}
	return ""
}

func (r *commitCall) size() int { return len(r.encoded) }

func (r *commitCall) memory() int { return stream.TransactionMemory(r.size()) }

func (r *commitCall) fill(op *coordinatorpb.PipelineOperation) {
	op.Kind = coordinatorpb.PipelineOperation_KIND_TRANSACT
	op.Transaction = r.encoded
}

func (r *commitCall) keep(a *coordinatorpb.PipelineAnswer, _ *codec.Inbound) *Error {
	// The application gets parts of the response, so it must not share a buffer with the responses of other calls.
	r.response = new(coordinatorpb.TransactResponse)
	err := r.response.UnmarshalVTUnsafe(bytes.Clone(a.Transaction))
	if err != nil || !r.response.Success {
		return lost(true, true, "the response to the transaction is malformed")
	}
	return nil
}
