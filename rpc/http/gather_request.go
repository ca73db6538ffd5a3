package http

import (
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/entry/listing"
	"github.com/pairdb/coordinator/rpc/limit"
)

// maxCalls and maxGatherBytes limit a request of gathered calls.
const (
	maxCalls       = 256
	maxGatherBytes = 1 << 20
)

type gatherInput struct {
	MessageInput
	Digests
}

// gatheredCalls only describes the body for OpenAPI.
type gatheredCalls struct {
	Calls []gatheredCall `json:"calls" nullable:"false" minItems:"1" maxItems:"256" doc:"less than 1 MiB in total"`
}

// sharedInput is a request whose calls name their own tenants.
type sharedInput struct {
	Request
	Digests
	RawBody []byte `contentType:"application/json"`
}

// gatheredCall is the request of a single route, as JSON. Both forms must have the same idempotency fingerprint,
// because the attempts of one call may take different routes.
type gatheredCall struct {
	Tenant      string `json:"tenant_id,omitempty" doc:"required, unless the path names the tenant"`
	Op          string `json:"op" enum:"get,put,delete,transact,increment,list,query"`
	TimeoutMs   uint32 `json:"timeout_ms,omitempty" doc:"as the header PairDB-Timeout-Ms"`
	Traceparent string `json:"traceparent,omitempty"`

	Key         string `json:"key,omitempty"`
	Consistency string `json:"consistency,omitempty" doc:"one, quorum or all"`

	IdempotencyKey nonEmpty `json:"idempotency_key,omitempty"`
	StampMs        int64    `json:"stamp_ms,omitempty" doc:"as the header PairDB-Stamp-Ms"`
	IfMatch        nonEmpty `json:"if_match,omitempty" doc:"of a put or delete: as the header If-Match"`
	IfNoneMatch    nonEmpty `json:"if_none_match,omitempty" doc:"of a put or delete: as the header If-None-Match"`

	Value       []byte `json:"value,omitempty" doc:"required in a put"`
	TTLMs       *int64 `json:"ttl_ms,omitempty"`
	KeepTTL     bool   `json:"keep_ttl,omitempty"`
	ExpiresAtMs int64  `json:"expires_at_ms,omitempty"`

	Transaction rawPart `json:"transaction,omitempty" doc:"the body of a request to /transactions"`
	Increment   rawPart `json:"increment,omitempty" doc:"the body of a request to /increments"`

	PageQuery // PageQuery is for a listing. A query has the fields that its single route has.
	QueryFields
}

func (c *gatheredCall) isPlainWrite() bool {
	return (c.Op == "put" || c.Op == "delete") && c.IfMatch == "" && c.IfNoneMatch == ""
}

// nonEmpty is a safeguard that is either left out or has a value, so that a failed read cannot drop a condition.
type nonEmpty string

func (s *nonEmpty) UnmarshalJSON(data []byte) error {
	if err := json.Unmarshal(data, (*string)(s)); err != nil || *s != "" {
		return err
	}
	return errors.New("a condition or an idempotency key is empty; give it a value, or leave it out")
}

// calls returns the calls, each with the tenant of the path.
func (in *gatherInput) calls() ([]*gatheredCall, error) {
	calls, err := decodeCalls(in.RawBody, &in.Digests)
	if err != nil {
		return nil, err
	}
	for _, c := range calls {
		// A proxy may rely on the path to restrict or route tenants.
		if c.Tenant != "" && c.Tenant != in.Tenant {
			return nil, check.Invalid("tenant_id differs from the tenant in the path")
		}
		c.Tenant = in.Tenant
	}
	return calls, nil
}

func (in *sharedInput) calls() ([]*gatheredCall, error) { return decodeCalls(in.RawBody, &in.Digests) }

// decodeCalls decodes a body. An unknown or repeated field fails the whole request, unless it is in a rawPart.
func decodeCalls(raw []byte, digests *Digests) ([]*gatheredCall, error) {
	if err := digests.verify(raw); err != nil {
		return nil, err
	}
	var body struct{ Calls [maxCalls + 1]*gatheredCall } // The decoder skips what does not fit into an array.
	if err := decodeStrictly(raw, &body); err != nil {
		return nil, err
	}
	n := slices.Index(body.Calls[:], nil)
	if n < 1 || slices.ContainsFunc(body.Calls[n:], func(c *gatheredCall) bool { return c != nil }) {
		return nil, check.Invalid("calls is not a list of 1 to %d objects", maxCalls)
	}
	return body.Calls[:n], nil
}

// method returns the kind of the call, also with an error. A field that the call would ignore is an error.
func (c *gatheredCall) method() (*entry.Method, error) {
	stores := c.Value != nil || c.TTLMs != nil || c.KeepTTL || c.ExpiresAtMs != 0
	changes := stores || c.IfMatch != "" || c.IfNoneMatch != ""
	method := entry.WriteKey
	valid := false
	switch c.Op {
	case "get":
		method = entry.ReadKey
		valid = !changes
	case "put":
		valid = c.Value != nil
	case "delete":
		method = entry.DeleteKey
		valid = !stores
	case "transact":
		method = entry.Transact
		valid = !changes && c.Key == "" && c.Consistency == ""
	case "increment":
		method = entry.IncrementKey
		valid = !changes && c.Key == "" && c.Consistency == ""
	case "list":
		method = entry.ListKeys
		valid = !changes && c.Key == "" && c.Consistency == ""
	case "query":
		method = entry.QueryKeys
		used := PageQuery{Prefix: c.Prefix, Reverse: c.Reverse, PageToken: c.PageToken, IncludeValues: c.IncludeValues}
		valid = !changes && c.Key == "" && c.Consistency == "" && c.PageQuery == used
	}
	valid = valid && (c.PageQuery == PageQuery{} || c.lists())
	valid = valid && (c.QueryFields.isZero() || method == entry.QueryKeys)
	valid = valid && (c.Transaction != nil) == (method == entry.Transact)
	valid = valid && (c.Increment != nil) == (method == entry.IncrementKey)
	if !valid {
		return method, check.Invalid("op %.20q is unknown, lacks a field, or has a field of another op", c.Op)
	}
	return method, nil
}

func (c *gatheredCall) lists() bool { return c.Op == "list" || c.Op == "query" }

// query returns the call's query, or nil if it has another op.
func (c *gatheredCall) query() *listing.Query {
	if c.Op != "query" {
		return nil
	}
	single := query{c.Prefix, c.QueryFields, c.Reverse, c.PageToken, c.IncludeValues}
	return single.of(c.Tenant)
}

// mayWait reports whether starting the call may block. A small transaction never does, and is decoded in turn with
// the others so that a request decodes one at a time. A large one waits for a CPU slot.
func (c *gatheredCall) mayWait(limiter *limit.Limiter) bool {
	if c.Transaction != nil {
		return len(c.Transaction) > coord.CheapBytes
	}
	return !c.lists() && limiter.MayWait(c.Tenant)
}

// message returns a transaction or an increment as the input of its single route.
func (c *gatheredCall) message(body []byte) *idempotentInput {
	single := &idempotentInput{IdempotencyKey: string(c.IdempotencyKey), StampMs: c.StampMs}
	single.Tenant = c.Tenant
	single.RawBody = body
	return single
}

// keyRequest converts a get, a put or a delete.
func (c *gatheredCall) keyRequest() (*entry.KeyRequest, error) {
	single := ChangeInput{IdempotencyKey: string(c.IdempotencyKey), StampMs: c.StampMs, Address: Address{
		Tenant: c.Tenant, Key: c.Key, Consistency: c.Consistency,
		IfMatch: string(c.IfMatch), IfNoneMatch: string(c.IfNoneMatch),
	}}
	r, err := single.request()
	if c.TTLMs != nil {
		if *c.TTLMs <= 0 || *c.TTLMs > check.MaxTTL.Milliseconds() {
			return nil, check.Invalid("ttl_ms is %d, want a positive time of at most ten years", *c.TTLMs)
		}
		r.Expiry = entry.Expiry{Kind: entry.ExpiryAfter, Time: time.Duration(*c.TTLMs) * time.Millisecond}
	}
	r.Expiry = r.Expiry.Or(c.KeepTTL, c.ExpiresAtMs)
	r.Value = c.Value
	r.Delete = c.Op == "delete"
	return r, err
}
