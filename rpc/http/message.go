package http

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"reflect"

	"github.com/danielgtaylor/huma/v2"
	"google.golang.org/protobuf/proto"

	"github.com/pairdb/coordinator/rpc/entry/check"
)

// MessageInput is a request whose body is a gRPC message in JSON.
type MessageInput struct {
	TenantInput
	RawBody []byte `contentType:"application/json"`
}

// registerRaw adds a POST route for an input with a RawBody. The type Body only describes the body for OpenAPI.
// A gRPC message in the body is decoded with protojson, so that all of protojson's spellings are accepted.
func registerRaw[Body, I, O any](
	api huma.API, operation huma.Operation, handler func(context.Context, *I) (*O, error),
) {
	operation.SkipValidateBody = true // Huma would validate the raw body as a string.
	huma.Register(api, operation, handler)
	described := api.OpenAPI()
	body := described.Paths[operation.Path].Post.RequestBody.Content["application/json"]
	body.Schema = described.Components.Schemas.Schema(reflect.TypeFor[Body](), true, "")
}

type message interface {
	proto.Message
	GetTenantId() string
}

// decode decodes the body into m, unless a list has more elements than the argument most.
func (in *MessageInput) decode(m message, most length, unmarshal func([]byte, proto.Message) error) error {
	// With so few commas, no list can be too long. Package protojson alone would accept some malformed numbers.
	if bytes.Count(in.RawBody, []byte(",")) < int(most) && json.Valid(in.RawBody) {
		if err := unmarshal(in.RawBody, m); err == nil {
			return in.checkTenant(m)
		}
	}

	// Count the elements before decoding, because empty elements take far more memory once decoded.
	var lists struct{ Compare, Then, Otherwise, Items, Keys length }
	if json.Unmarshal(in.RawBody, &lists) != nil {
		return check.Invalid("the body is not a JSON object with the lists that /openapi.json describes")
	}
	if longest := max(lists.Compare, lists.Then, lists.Otherwise, lists.Items, lists.Keys); longest > most {
		return check.Invalid("a list has %d elements, want at most %d", longest, most)
	}
	if err := unmarshal(in.RawBody, m); err != nil {
		return check.Invalid("%.200s; values are in base64", err)
	}
	return in.checkTenant(m)
}

func (in *MessageInput) checkTenant(m message) error {
	if tenant := m.GetTenantId(); tenant != "" && tenant != in.Tenant {
		return check.Invalid("tenant_id differs from the tenant in the path")
	}
	return nil
}

// idempotentInput is a MessageInput whose idempotency key and stamp may be in the headers or in the message.
type idempotentInput struct {
	MessageInput
	IdempotencyKey string `header:"Idempotency-Key" doc:"makes the request take effect at most once, however often it is sent"`
	StampMs        int64  `header:"PairDB-Stamp-Ms" doc:"makes Idempotency-Key end 90 s after this time, which comes from the response header PairDB-Time-Ms"`
}

// identity returns the idempotency key and the stamp, and fails if the headers contradict the message.
func (in *idempotentInput) identity(m interface {
	GetIdempotencyKey() string
	GetStampMs() int64
}) (key string, stampMs int64, err error) {
	key = cmp.Or(m.GetIdempotencyKey(), in.IdempotencyKey)
	stampMs = cmp.Or(m.GetStampMs(), in.StampMs)
	switch {
	case in.IdempotencyKey != "" && in.IdempotencyKey != key:
		return "", 0, check.Invalid("idempotency_key differs from the header Idempotency-Key")
	case in.StampMs != 0 && in.StampMs != stampMs:
		return "", 0, check.Invalid("stamp_ms differs from the header PairDB-Stamp-Ms")
	}
	return key, stampMs, nil
}

// length counts the elements of a JSON list. A repeated field adds to the count,
// so that a short list cannot hide a long one.
type length int

func (n *length) UnmarshalJSON(data []byte) error {
	var list []skipped
	err := json.Unmarshal(data, &list)
	*n += length(len(list))
	return err
}

// skipped accepts any JSON value, and takes no memory.
type skipped struct{}

func (*skipped) UnmarshalJSON([]byte) error { return nil }

// notNull returns a value that JSON encodes as "" if the value is empty, and never as null.
func notNull(value []byte) []byte {
	if value == nil {
		return []byte{}
	}
	return value
}
