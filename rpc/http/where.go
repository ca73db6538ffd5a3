package http

import (
	"context"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/internal/convert"
	"github.com/pairdb/coordinator/rpc/internal/portion"
)

// Selection selects the keys to patch or delete. It is exported only so that OpenAPI describes its fields.
type Selection struct {
	Prefix     string    `json:"prefix" doc:"not empty; as in a query, like the next six fields"`
	Where      rawPart   `json:"where" doc:"at least one condition"`
	OrderBy    fieldList `json:"order_by,omitempty" doc:"needs a limit of at most 2,500"`
	Reverse    bool      `json:"reverse,omitempty"`
	Scan       bool      `json:"scan,omitempty"`
	MaxVisited int32     `json:"max_visited,omitempty"`
	Keys       []string  `json:"keys,omitempty"`

	Limit     *int32 `json:"limit,omitempty" doc:"the most keys to change; default: all"`
	PageToken string `json:"page_token,omitempty" doc:"next_page_token of the portion before"`
	Returning bool   `json:"returning,omitempty" doc:"return the patched records, or the deleted ones: up to 3.5 MiB"`
}

func (s *Selection) message() *pb.ChangeWhereRequest {
	req := &pb.ChangeWhereRequest{
		Prefix: s.Prefix, Where: string(s.Where), OrderBy: s.OrderBy, Reverse: s.Reverse, Scan: s.Scan,
		MaxVisited: s.MaxVisited, Limit: s.Limit, PageToken: s.PageToken, Returning: s.Returning,
	}
	if s.Keys != nil {
		req.Keys = &pb.KeyNames{Names: s.Keys}
	}
	return req
}

type patchWhere struct {
	Selection
	Patch rawPart `json:"patch" doc:"an object with set, add, append or remove, as in a transaction"`
}

type portionOutput struct {
	Body struct {
		Count         int64    `json:"count" doc:"of the keys that this request has changed"`
		More          bool     `json:"more" doc:"repeat the request with next_page_token; if that begins with a digit, also with a new idempotency key"`
		NextPageToken string   `json:"next_page_token,omitempty"`
		Records       []record `json:"records,omitempty" doc:"with returning"`
		IsDuplicate   bool     `json:"is_duplicate"`
		Advice        string   `json:"advice,omitempty" doc:"as in a query"`
	}
}

// record is a key with its value.
type record struct {
	Key          string `json:"key"`
	Value        []byte `json:"value"`
	ValueOmitted bool   `json:"value_omitted,omitempty" doc:"of a large patched record, in a call that a coordinator of cluster version 8 has split"`
	ExpiresAtMs  int64  `json:"expires_at_ms,omitempty"`

	Type      string `json:"type,omitempty" doc:"of an included record: hash, set, zset or list; absent for a string"`
	Version   string `json:"version,omitempty" doc:"of an included record"`
	UpdatedAt int64  `json:"updated_at,omitempty" doc:"of an included record: Unix milliseconds"`
}

// changesWhere adds the routes that change the keys which a query finds.
func (s *service) changesWhere(api huma.API) {
	patch := route("patch-where", http.MethodPost, "/v1/tenants/{tenant}/patch-where",
		"Patch the keys that a query finds", 0)
	patch.MaxBodyBytes = maxQueryBody
	registerRaw[patchWhere](api, patch, served(s, entry.ChangeWhere.Name, s.patchWhere))

	deletion := route("delete-where", http.MethodPost, "/v1/tenants/{tenant}/delete-where",
		"Delete the keys that a query finds", 0)
	deletion.MaxBodyBytes = maxQueryBody
	registerRaw[Selection](api, deletion, served(s, entry.ChangeWhere.Name, s.deleteWhere))
}

func (s *service) patchWhere(ctx context.Context, in *idempotentInput, out *portionOutput) error {
	var body patchWhere
	if err := s.decodeInSlot(ctx, in, &body); err != nil {
		return err
	}
	if body.Patch == nil {
		return check.Invalid(`patch is missing, want edits as in {"patch": {"set": {"state": "done"}}}`)
	}
	req := body.message()
	req.Patch = string(body.Patch)
	return s.changeWhere(ctx, in, req, out)
}

func (s *service) deleteWhere(ctx context.Context, in *idempotentInput, out *portionOutput) error {
	var body Selection
	if err := s.decodeInSlot(ctx, in, &body); err != nil {
		return err
	}
	req := body.message()
	req.Delete = true
	return s.changeWhere(ctx, in, req, out)
}

// decodeInSlot decodes a body with a Selection, in a CPU slot if it is large.
func (s *service) decodeInSlot(ctx context.Context, in *idempotentInput, body any) error {
	return s.gate.Prepare(ctx, in.Tenant, len(in.RawBody), func() error {
		if err := decodeStrictly(in.RawBody, body); err != nil {
			return err
		}
		return refuseNullBounds(in.RawBody)
	})
}

// refuseNullBounds keeps a program from changing all matches by mistake: many encoders write null for an empty list, or
// for NaN.
func refuseNullBounds(body []byte) error {
	var bounds struct {
		Keys  rawPart `json:"keys"`
		Limit rawPart `json:"limit"`
	}
	// The patch may have half a surrogate pair. The caller has checked all other text.
	if err := json.Unmarshal(body, &bounds, bodyOptions, jsontext.AllowInvalidUTF8(true)); err != nil {
		return check.Invalid("the body is no valid JSON: %.200s", err)
	}
	if string(bounds.Keys) == "null" || string(bounds.Limit) == "null" {
		return check.Invalid("keys or limit is null, want a value; for all keys that match, leave it out")
	}
	return nil
}

func (s *service) changeWhere(
	ctx context.Context, in *idempotentInput, req *pb.ChangeWhereRequest, out *portionOutput,
) error {
	req.TenantId = in.Tenant
	req.IdempotencyKey = in.IdempotencyKey
	req.StampMs = in.StampMs
	response, follow, err := portion.Change(ctx, s.gate, req)
	exchangeOf(ctx).renewDeadline() // A long sort may have outlasted the server's deadline for the response.
	reportContention(ctx, follow)
	if err != nil {
		return err
	}

	out.Body.Count = response.Count
	out.Body.More = response.More
	out.Body.NextPageToken = response.NextPageToken
	out.Body.Records = convert.Each(response.Records, changedRecord)
	out.Body.IsDuplicate = response.IsDuplicate
	out.Body.Advice = response.Advice
	return nil
}

func changedRecord(m *pb.Record) record {
	return record{Key: m.Key, Value: notNull(m.Value), ValueOmitted: m.ValueOmitted, ExpiresAtMs: m.ExpiresAtMs}
}
